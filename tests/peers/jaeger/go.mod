// Jaeger v2 is published in the v1 module: v1.75.0 contains Jaeger 2.12.0.
module peers/jaeger

go 1.27.0

tool github.com/jaegertracing/jaeger/cmd/jaeger

require github.com/jaegertracing/jaeger v1.75.0
