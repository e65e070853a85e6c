# The collector between the demo and Jaeger. Ports come from the environment.
receivers:
  otlp:
    protocols:
      grpc: { endpoint: "127.0.0.1:${env:OTLP_GRPC}" }
      http: { endpoint: "127.0.0.1:${env:OTLP_HTTP}" }
  otlp/tls:
    protocols:
      grpc:
        endpoint: "127.0.0.1:${env:OTLP_GRPC_TLS}"
        tls: &tls { cert_file: "${env:PEM}/own.crt", key_file: "${env:PEM}/own.key", client_ca_file: "${env:PEM}/ca.crt" }
      http: { endpoint: "127.0.0.1:${env:OTLP_HTTP_TLS}", tls: *tls }
processors:
  batch: { timeout: 100ms }
exporters:
  otlp_grpc:
    endpoint: "127.0.0.1:${env:JAEGER_OTLP}"
    tls: { insecure: true }
  file: { path: "${env:METRICS_FILE}", flush_interval: 200ms }
service:
  telemetry:
    metrics: { level: none }
  pipelines:
    traces: { receivers: [otlp, otlp/tls], processors: [batch], exporters: [otlp_grpc] }
    metrics: { receivers: [otlp, otlp/tls], exporters: [file] }
