# Jaeger that keeps traces in memory and does not trace itself.
extensions:
  jaeger_storage:
    backends:
      memory: { memory: { max_traces: 10000 } }
  jaeger_query:
    enable_tracing: false
    storage: { traces: memory }
    http: { endpoint: "127.0.0.1:${env:JAEGER_HTTP}" }
    grpc: { endpoint: "127.0.0.1:${env:JAEGER_GRPC}" }
receivers:
  otlp:
    protocols:
      grpc: { endpoint: "127.0.0.1:${env:JAEGER_OTLP}" }
      http: { endpoint: "127.0.0.1:${env:JAEGER_OTLP_HTTP}" }
exporters:
  jaeger_storage_exporter: { trace_storage: memory }
service:
  extensions: [jaeger_storage, jaeger_query]
  telemetry:
    metrics: { level: none }
  pipelines:
    traces: { receivers: [otlp], exporters: [jaeger_storage_exporter] }
