# promtool test rules tests/telemetry/work_alerts_test.yaml: the alerts for stuck locks, elections and periodic jobs.
# A sample is a minute. A query with `count_over_time` and no result shows that no alert has fired until then.
rule_files:
  - ../../docs/monitoring/alerts.yaml
evaluation_interval: 1m
tests:
  - name: a hung holder is killed after 20 minutes, and its rivals wait without limit
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="lock",state="held_long"}'
        values: '_x11 60+60x9 stale'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="lock",state="waiting"}'
        values: '0+3600x20 72000x20'
    promql_expr_test:
      - eval_time: 15m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="QuorumlockStuck",instance="a"}', value: 1}]
      - eval_time: 24m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: []

  - name: its rivals in another service give up after 5 s, and the counter of the killed worker stays
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="lock",state="held_long"}'
        values: '_x11 60+60x9 600x20'
      - series: 'quorumlock_active_seconds_total{job="web",instance="b",category="other",kind="lock",state="waiting"}'
        values: '0+5x40'
      - series: 'quorumlock_requests_total{job="web",instance="b",category="other",kind="lock",outcome="busy"}'
        values: '0+1x40'
    promql_expr_test:
      - eval_time: 15m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="QuorumlockStuck",instance="a"}', value: 1}]
      - eval_time: 24m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: []

  - name: its rival tries once every five minutes
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="lock",state="held_long"}'
        values: '_x11 60+60x9 stale'
      - series: 'quorumlock_requests_total{job="pay",instance="b",category="other",kind="lock",outcome="busy"}'
        values: '1x4 2x4 3x4 4x4 5x20'
    promql_expr_test:
      - eval_time: 15m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="QuorumlockStuck",instance="a"}', value: 1}]
      - eval_time: 24m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: []

  - name: a busy lock changes hands, after turns of just over ten minutes
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="lock",state="held"}'
        values: '0+60x60'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="lock",state="held_long"}'
        values: '_x11 10x9 20x9 30x9 40x20'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="lock",state="waiting"}'
        values: '0+3600x60'
      - series: 'quorumlock_requests_total{job="pay",instance="b",category="other",kind="lock",outcome="busy"}'
        values: '0+100x60'
    promql_expr_test:
      - eval_time: 60m
        expr: count_over_time(ALERTS{alertstate="firing"}[3d])
        exp_samples: []

  - name: an election has standbys, beside a busy lock
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="election",state="held"}'
        values: '0+60x60'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="election",state="held_long"}'
        values: '_x11 60+60x49'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="election",state="waiting"}'
        values: '0+60x60'
      - series: 'quorumlock_requests_total{job="pay",instance="c",category="other",kind="election",outcome="busy"}'
        values: '0+12x60'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="lock",state="waiting"}'
        values: '0+600x60'
    promql_expr_test:
      - eval_time: 60m
        expr: count_over_time(ALERTS{alertstate="firing"}[3d])
        exp_samples: []

  - name: an election with a category has a standby in another service
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="leader:",kind="election",state="held"}'
        values: '0+60x60'
      - series: 'quorumlock_active_seconds_total{job="web",instance="b",category="leader:",kind="election",state="waiting"}'
        values: '0+60x60'
    promql_expr_test:
      - eval_time: 60m
        expr: count_over_time(ALERTS{alertstate="firing"}[3d])
        exp_samples: []

  - name: nobody else wants a long job, beside standbys, free locks and one conflict
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="lock",state="held_long"}'
        values: '_x11 60+60x49'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="election",state="held"}'
        values: '0+60x60'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="election",state="waiting"}'
        values: '0+60x60'
      - series: 'quorumlock_requests_total{job="pay",instance="b",category="other",kind="lock",outcome="acquired"}'
        values: '0+6000x60'
      - series: 'quorumlock_requests_total{job="pay",instance="b",category="other",kind="lock",outcome="busy"}'
        values: '1x20 2x40'
    promql_expr_test:
      - eval_time: 60m
        expr: count_over_time(ALERTS{alertstate="firing"}[3d])
        exp_samples: []

  - name: a deployment replaces the leader, and interrupts a long job for which its successor waits
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="election",state="held"}'
        values: '0+60x20 stale'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="lock",state="held_long"}'
        values: '_x11 60+60x9 stale'
      - series: 'quorumlock_jobs_total{job="pay",instance="a",category="other",outcome="failed"}'
        values: '_x20 1 stale'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="election",state="waiting"}'
        values: '_x18 1+60x4 241x38'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="election",state="held"}'
        values: '_x23 1+60x37'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="lock",state="waiting"}'
        values: '_x18 1+60x3 181x39'
    promql_expr_test:
      - eval_time: 60m
        expr: count_over_time(ALERTS{alertstate="firing"}[3d])
        exp_samples: []

  - name: a leader holds a plain lock, hosts wait for a long job, or a busy lock shares its category
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="lock",state="held_long"}'
        values: '_x11 60+60x49'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="lock",state="waiting"}'
        values: '0+120x60'
    promql_expr_test:
      - eval_time: 15m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="QuorumlockStuck",instance="a"}', value: 1}]

  - name: a category tells the long job from the busy lock
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="cron:backup",kind="lock",state="held_long"}'
        values: '_x11 60+60x49'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="lock",state="waiting"}'
        values: '0+120x60'
    promql_expr_test:
      - eval_time: 60m
        expr: count_over_time(ALERTS{alertstate="firing"}[3d])
        exp_samples: []

  - name: an election is vacant for 20 minutes, while another service has a leader
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="election",state="held"}'
        values: '0+60x10 stale'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="election",state="waiting"}'
        values: '0+60x30 1800x10'
      - series: 'quorumlock_active_seconds_total{job="pay",instance="b",category="other",kind="election",state="held"}'
        values: '_x31 1+60x10'
      - series: 'quorumlock_active_seconds_total{job="web",instance="c",category="other",kind="election",state="held"}'
        values: '0+60x40'
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="QuorumlockNoLeader"}', value: 1}]
      - eval_time: 33m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: []

  - name: the only candidate has stopped campaigning
    interval: 1m
    input_series:
      - series: 'quorumlock_active_seconds_total{job="pay",instance="a",category="other",kind="election",state="held"}'
        values: '0+60x10 600x20'
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="QuorumlockNoLeader"}', value: 1}]

  - name: a job fails every minute for an hour
    interval: 1m
    input_series:
      - series: 'quorumlock_jobs_total{job="pay",instance="a",category="other",outcome="succeeded"}'
        values: '1+1x9 10x60 11x10'
      - series: 'quorumlock_jobs_total{job="pay",instance="a",category="other",outcome="failed"}'
        values: '_x10 1+1x59 60x12'
      - series: 'quorumlock_jobs_total{job="pay",instance="b",category="other",outcome="skipped"}'
        values: '1+1x80'
    promql_expr_test:
      - eval_time: 55m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="QuorumlockJobKeepsFailing"}', value: 1}]
      - eval_time: 73m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: []

  - name: an hourly job fails three times
    interval: 1m
    input_series:
      - series: 'quorumlock_jobs_total{job="pay",instance="a",category="other",outcome="succeeded"}'
        values: '1x240'
      - series: 'quorumlock_jobs_total{job="pay",instance="a",category="other",outcome="failed"}'
        values: '_x60 1x59 2x59 3x59'
    promql_expr_test:
      - eval_time: 120m
        expr: count_over_time(ALERTS{alertstate="firing"}[3d])
        exp_samples: []
      - eval_time: 200m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="QuorumlockJobKeepsFailing"}', value: 1}]

  - name: a daily job fails twice, each time as the first job of its process
    interval: 1m
    input_series:
      - series: 'quorumlock_jobs_total{job="pay",instance="a",category="other",outcome="failed"}'
        values: '1x60 stale'
      - series: 'quorumlock_jobs_total{job="pay",instance="b",category="other",outcome="failed"}'
        values: '_x1440 1x60'
    promql_expr_test:
      - eval_time: 24h
        expr: count_over_time(ALERTS{alertstate="firing"}[3d])
        exp_samples: []
      - eval_time: 25h
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="QuorumlockJobKeepsFailing"}', value: 1}]

  - name: a job succeeds between its failures
    interval: 1m
    input_series:
      - series: 'quorumlock_jobs_total{job="pay",instance="a",category="other",outcome="succeeded"}'
        values: '1+1x60'
      - series: 'quorumlock_jobs_total{job="pay",instance="a",category="other",outcome="failed"}'
        values: '1+2x60'
    promql_expr_test:
      - eval_time: 60m
        expr: count_over_time(ALERTS{alertstate="firing"}[3d])
        exp_samples: []

  - name: one failure is counted once, although scrapes fail
    interval: 1m
    input_series:
      - series: 'quorumlock_jobs_total{job="pay",instance="a",category="other",outcome="failed"}'
        values: '1x10 stale 1x10 stale _x5 1x30'
    promql_expr_test:
      - eval_time: 60m
        expr: count_over_time(ALERTS{alertstate="firing"}[3d])
        exp_samples: []

  - name: a job fails every ten minutes, and its process restarts each time
    interval: 1m
    input_series:
      - series: 'quorumlock_jobs_total{job="pay",instance="a",category="other",outcome="failed"}'
        values: '1 1 stale _x7 1 1 stale _x7 1 1 stale _x7 1 1 stale'
      - series: 'up{job="pay",instance="a"}'
        values: '1x40'
    promql_expr_test:
      - eval_time: 35m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="QuorumlockJobKeepsFailing"}', value: 1}]
