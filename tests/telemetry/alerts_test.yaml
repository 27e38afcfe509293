# promtool test rules tests/telemetry/alerts_test.yaml: each alert fires when it should, and only then.
rule_files:
  - ../../docs/monitoring/alerts.yaml
evaluation_interval: 30s
tests:
  - name: two of three masters are down
    interval: 30s
    input_series:
      - series: 'quorumlock_votes_total{job="pay",master="a",vote="granted"}'
        values: '0+10x20'
      - series: 'quorumlock_votes_total{job="pay",master="b",vote="failed"}'
        values: '0+10x20'
      - series: 'quorumlock_votes_total{job="pay",master="c",vote="failed"}'
        values: '0+10x20'
    alert_rule_test:
      - eval_time: 5m
        alertname: QuorumlockNoQuorum
        exp_alerts:
          - exp_labels: {job: pay, severity: critical}
            exp_annotations:
              summary: "pay has no quorum: 2 masters are failing"
  - name: one of three masters is down, and others hold the lock
    interval: 30s
    input_series:
      - series: 'quorumlock_votes_total{job="pay",master="a",vote="granted"}'
        values: '0+10x40'
      - series: 'quorumlock_votes_total{job="pay",master="b",vote="denied"}'
        values: '0+10x40'
      - series: 'quorumlock_votes_total{job="pay",master="c",vote="failed"}'
        values: '0+10x40'
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorumlockNoQuorum
        exp_alerts: []
      - eval_time: 15m
        alertname: QuorumlockMasterFails
        exp_alerts:
          - exp_labels: {job: pay, master: c, severity: warning}
            exp_annotations:
              summary: "c is failing requests from pay"
  - name: the very first loss is told, and forgotten later
    interval: 30s
    input_series:
      - series: 'quorumlock_losses_total{job="pay",reason="expired"}'
        values: '_x10 1x60'
    alert_rule_test:
      - eval_time: 4m
        alertname: QuorumlockLockLost
        exp_alerts: []
      - eval_time: 7m
        alertname: QuorumlockLockLost
        exp_alerts:
          - exp_labels: {job: pay, reason: expired, severity: warning}
            exp_annotations:
              summary: "pay lost a lock during its work: expired"
      - eval_time: 20m
        alertname: QuorumlockLockLost
        exp_alerts: []
  - name: extensions, counters and long holds
    interval: 1m
    input_series:
      - series: 'quorumlock_extensions_total{job="pay",outcome="extended",by="watchdog"}'
        values: '0+8x90'
      - series: 'quorumlock_extensions_total{job="pay",outcome="unsure",by="watchdog"}'
        values: '0+2x90'
      - series: 'quorumlock_fences_may_repeat_total{job="pay"}'
        values: '0x10 1x80'
      - series: 'quorumlock_held_ttl_ratio_bucket{job="pay",le="0.5"}'
        values: '0+50x90'
      - series: 'quorumlock_held_ttl_ratio_bucket{job="pay",le="1"}'
        values: '0+100x90'
      - series: 'quorumlock_held_ttl_ratio_bucket{job="pay",le="+Inf"}'
        values: '0+100x90'
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorumlockExtensionsUnsure
        exp_alerts:
          - exp_labels: {job: pay, severity: warning}
            exp_annotations:
              summary: "over 10% of the lock extensions of pay reach no quorum"
      - eval_time: 20m
        alertname: QuorumlockFencesMayRepeat
        exp_alerts:
          - exp_labels: {job: pay, severity: warning}
            exp_annotations:
              summary: "fencing tokens of pay may repeat: most masters may have lost data since the resource was last locked"
      - eval_time: 80m
        alertname: QuorumlockHeldForLong
        exp_alerts:
          - exp_labels: {job: pay, severity: info}
            exp_annotations:
              summary: "the p99 hold time of pay exceeds half of the TTL"
  - name: a is dead, b restarts, c is erratic for a while, and d forks in front of two processes
    interval: 1m
    input_series:
      - series: 'quorumlock_master_faults_total{job="pay",master="a",kind="connect"}'
        values: '0+50x30'
      - series: 'quorumlock_master_faults_total{job="pay",master="b",kind="connect"}'
        values: '0x6 300 600x23'
      - series: 'quorumlock_master_faults_total{job="pay",master="c",kind="erratic"}'
        values: '0+2x10 20x20'
      - series: 'quorumlock_master_faults_total{job="pay",master="d",kind="overdue",instance="1"}'
        values: '0+2x30'
      - series: 'quorumlock_master_faults_total{job="pay",master="d",kind="connect",instance="1"}'
        values: '0+2x30'
      - series: 'quorumlock_master_faults_total{job="pay",master="d",kind="connect",instance="2"}'
        values: '0+2x30'
    alert_rule_test:
      - eval_time: 9m
        alertname: QuorumlockMasterUnreachable
        exp_alerts:
          - exp_labels: {job: pay, master: a, severity: warning}
            exp_annotations:
              summary: "pay cannot connect to a"
      - eval_time: 9m
        alertname: QuorumlockMasterErratic
        exp_alerts:
          - exp_labels: {job: pay, master: c, severity: warning}
            exp_annotations:
              summary: "c keeps answering pay late while other masters are prompt"
      - eval_time: 16m
        alertname: QuorumlockMasterErratic
        exp_alerts: []
  - name: a is full, and b was for a minute
    interval: 1m
    input_series:
      - series: 'quorumlock_master_faults_total{job="pay",master="a",kind="rejected"}'
        values: '0+5x30'
      - series: 'quorumlock_master_faults_total{job="pay",master="b",kind="rejected"}'
        values: '0x6 600x23'
    alert_rule_test:
      - eval_time: 8m
        alertname: QuorumlockMasterRejects
        exp_alerts:
          - exp_labels: {job: pay, master: a, severity: warning}
            exp_annotations:
              summary: "a rejects the locks of pay"
  - name: a distant master restarts, and few of its votes arrive in time afterwards
    interval: 30s
    input_series:
      - series: 'quorumlock_votes_total{job="pay",master="a",vote="failed"}'
        values: '0x4 0+300x4 1200x50'
      - series: 'quorumlock_votes_total{job="pay",master="a",vote="granted"}'
        values: '0+1x60'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="QuorumlockMasterFails",alertstate="pending"}[1h]))
        eval_time: 30m
        exp_samples: [{labels: "{}", value: 1}]
      - expr: max_over_time(ALERTS{alertname="QuorumlockMasterFails",alertstate="firing"}[1h])
        eval_time: 30m
        exp_samples: []
