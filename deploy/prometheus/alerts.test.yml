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
      - { series: 'pillion_group_members{group="one-commit"}', values: 0x60 }
      - { series: 'pillion_group_lag_records{group="one-commit",topic="t"}', values: 0x60 }
      - { series: 'pillion_group_uncommitted_records{group="one-commit",topic="t"}', values: 3+1x60 }
      - { series: 'pillion_group_uncommitted_records{group="self-assigned",topic="t"}', values: 9x60 }
      - { series: 'pillion_group_uncommitted_records{group="pillion-subscription-a",topic="t"}', values: 9x60 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 29m
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="PillionGroupAbandoned",group="stopped"}', value: 1 }
          - { labels: '{alertname="PillionGroupAbandoned",group="one-commit"}', value: 1 }
          - { labels: '{alertname="PillionGroupAbandoned",group="crashing"}', value: 1 }
