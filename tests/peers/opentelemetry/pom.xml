<?xml version="1.0" encoding="UTF-8"?>
<!-- The OpenTelemetry SDK and its OTLP exporter, without which Debezium does not trace. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>pillion.peers</groupId>
  <artifactId>opentelemetry</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>io.opentelemetry</groupId><artifactId>opentelemetry-sdk-extension-autoconfigure</artifactId><version>1.62.0</version>
    </dependency>
    <dependency>
      <groupId>io.opentelemetry</groupId><artifactId>opentelemetry-exporter-otlp</artifactId><version>1.62.0</version>
    </dependency>
  </dependencies>
</project>
