# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
tests:
  - name: Only a group that nobody consumes is abandoned
    interval: 1m
    input_series:
      - { series: 'pillion_group_members{group="stopped"}', values: 0x60 }
      - { series: 'pillion_group_lag_records{group="stopped",topic="t"}', values: 7x60 }
      - { series: 'pillion_group_members{group="crashing"}', values: 1 0x8 1 0x8 1 0x8 1 0x8 1 0x8 1 0x8 1 }
      - { series: 'pillion_group_lag_records{group="crashing",topic="t"}', values: 7x60 }
      - { series: 'pillion_group_members{group="active"}', values: 1x60 }
      - { series: 'pillion_group_lag_records{group="active",topic="t"}', values: 7x60 }
      - { series: 'pillion_group_members{group="finished"}', values: 0x60 }
      - { series: 'pillion_group_lag_records{group="finished",topic="t"}', values: 0x60 }
      - { series: 'pillion_group_members{group="self-assigned"}', values: 0x60 }
      - { series: 'pillion_group_lag_records{group="self-assigned",topic="t"}', values: 1+1x20 1+1x20 1+1x20 }
      - { series: 'pillion_group_members{group="pillion-subscription-a"}', values: 0x60 }
      - { series: 'pillion_group_lag_records{group="pillion-subscription-a",topic="t"}', values: 7x60 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 29m
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="PillionGroupAbandoned",group="stopped"}', value: 1 }
          - { labels: '{alertname="PillionGroupAbandoned",group="crashing"}', value: 1 }
  - name: Any code fires the alert of its severity
    interval: 1m
    input_series:
      - { series: 'pillion_problems{job="kubernetes-pods",namespace="shop",pod="pillion-0",instance="a:9181",app_kubernetes_io_name="pillion",code="stuck",severity="critical"}', values: 1x30 0x9 }
      - { series: 'pillion_problems{job="kubernetes-pods",namespace="shop",pod="pillion-0",instance="a:9181",app_kubernetes_io_name="pillion",code="low",severity="warning"}', values: 1x30 0x9 }
      - { series: 'pillion_problems{job="kubernetes-pods",namespace="shop",pod="pillion-0",instance="a:9181",app_kubernetes_io_name="pillion",code="absent",severity="critical"}', values: 0x40 }
    promql_expr_test:
      - expr: count by (alertname, code) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="PillionCritical",code="stuck"}', value: 1 }
      - expr: count by (alertname, code) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PillionCritical",code="stuck"}', value: 1 }
          - { labels: '{alertname="PillionWarning",code="low"}', value: 1 }
      - expr: count by (alertname, code) (ALERTS{alertstate="firing"})
        eval_time: 35m
  - name: Instances are recognised under any job name, and other programs are not
    interval: 1m
    input_series:
      - { series: 'up{job="kubernetes-pods",namespace="shop",pod="pillion-0",instance="a:9181",app_kubernetes_io_name="pillion"}', values: 0x30 }
      - { series: 'up{job="pillion",instance="static"}', values: 0x30 }
      - { series: 'up{job="kubernetes-pods",namespace="shop",pod="sidecar",instance="b:9181"}', values: 1x5 0x25 }
      - { series: 'pillion_build_info{job="kubernetes-pods",namespace="shop",pod="sidecar",instance="b:9181"}', values: 1x5 stale }
      - { series: 'up{job="kubernetes-pods",namespace="shop",pod="other",instance="c:9181"}', values: 0x30 }
      - { series: 'up{job="kubernetes-pods",namespace="shop",pod="pillion-1",instance="d:9181",app_kubernetes_io_name="pillion"}', values: 1x30 }
      - { series: 'pillion_build_info{job="kubernetes-pods",namespace="shop",pod="pillion-1",instance="d:9181",app_kubernetes_io_name="pillion"}', values: 1x30 }
      - { series: 'process_open_fds{job="kubernetes-pods",namespace="shop",pod="pillion-1",instance="d:9181",app_kubernetes_io_name="pillion"}', values: 9x30 }
      - { series: 'process_max_fds{job="kubernetes-pods",namespace="shop",pod="pillion-1",instance="d:9181",app_kubernetes_io_name="pillion"}', values: 10x30 }
      - { series: 'process_open_fds{job="kubernetes-pods",namespace="shop",pod="other",instance="c:9181"}', values: 9x30 }
      - { series: 'process_max_fds{job="kubernetes-pods",namespace="shop",pod="other",instance="c:9181"}', values: 10x30 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="PillionDown",instance="a:9181"}', value: 1 }
          - { labels: '{alertname="PillionDown",instance="static"}', value: 1 }
          - { labels: '{alertname="PillionDown",instance="b:9181"}', value: 1 }
          - { labels: '{alertname="PillionFileDescriptors",instance="d:9181"}', value: 1 }
  - name: A pod that vanishes is noticed, and one that is replaced is not
    interval: 1m
    input_series:
      - { series: 'up{job="kubernetes-pods",namespace="single",pod="pillion-0",instance="a:9181",app_kubernetes_io_name="pillion"}', values: 1x120 stale }
      - { series: 'pillion_build_info{job="kubernetes-pods",namespace="single",pod="pillion-0",instance="a:9181",app_kubernetes_io_name="pillion"}', values: 1x120 stale }
      - { series: 'up{job="kubernetes-pods",namespace="set",pod="pillion-0",instance="b:9181",app_kubernetes_io_name="pillion"}', values: 1x120 stale }
      - { series: 'pillion_build_info{job="kubernetes-pods",namespace="set",pod="pillion-0",instance="b:9181",app_kubernetes_io_name="pillion"}', values: 1x120 stale }
      - { series: 'up{job="kubernetes-pods",namespace="set",pod="pillion-1",instance="c:9181",app_kubernetes_io_name="pillion"}', values: 1x300 }
      - { series: 'pillion_build_info{job="kubernetes-pods",namespace="set",pod="pillion-1",instance="c:9181",app_kubernetes_io_name="pillion"}', values: 1x300 }
      - { series: 'up{job="kubernetes-pods",namespace="rolled",pod="old",instance="d:9181",app_kubernetes_io_name="pillion"}', values: 1x123 stale }
      - { series: 'pillion_build_info{job="kubernetes-pods",namespace="rolled",pod="old",instance="d:9181",app_kubernetes_io_name="pillion"}', values: 1x123 stale }
      - { series: 'up{job="kubernetes-pods",namespace="rolled",pod="new",instance="e:9181",app_kubernetes_io_name="pillion"}', values: _x118 1x200 }
      - { series: 'pillion_build_info{job="kubernetes-pods",namespace="rolled",pod="new",instance="e:9181",app_kubernetes_io_name="pillion"}', values: _x118 1x200 }
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 125m
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 135m
        exp_samples:
          - { labels: '{alertname="PillionVanished",namespace="single"}', value: 1 }
          - { labels: '{alertname="PillionVanished",namespace="set"}', value: 1 }
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 300m
        exp_samples:
          - { labels: '{alertname="PillionVanished",namespace="single"}', value: 1 }
          - { labels: '{alertname="PillionVanished",namespace="set"}', value: 1 }
