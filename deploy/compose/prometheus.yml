# Scrape targets for the `metrics` profile of docker-compose.yml.

global:
  scrape_interval: 5s

scrape_configs:
  - job_name: pillion
    static_configs:
      - targets: [pillion:9181]
  # The metrics that the services export to the collector. The label `job` is the service's name.
  - job_name: otel-collector
    honor_labels: true
    static_configs:
      - targets: [otel-collector:8889]
