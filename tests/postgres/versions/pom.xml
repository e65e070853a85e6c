<?xml version="1.0" encoding="UTF-8"?>
<!-- Programs of a PostgreSQL server as Maven has them (zonky's builds): the version that `-Dversions` names, or
     the newest in a range such as `[17,18)`. Read by fetch.sh. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>pillion</groupId>
  <artifactId>postgres-versions</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>io.zonky.test.postgres</groupId>
      <artifactId>embedded-postgres-binaries-${system}</artifactId>
      <version>${versions}</version>
    </dependency>
  </dependencies>
  <build>
    <plugins>
      <plugin>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.11.0</version>
      </plugin>
    </plugins>
  </build>
</project>
