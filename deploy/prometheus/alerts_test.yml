# Tests for "promtool test rules". In each of them, one alert fires, and only for the instance "bad". The time begins at 0.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="epaxos",instance="bad"}', values: 0x60}
      - {series: 'up{job="epaxos",instance="good"}', values: 1x60}
    promql_expr_test:
      - expr: &firing count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="EpaxosReplicaDown",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_ready{job="epaxos",instance="bad"}', values: 0x60}
      - {series: 'epaxos_ready{job="epaxos",instance="good"}', values: 1x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="EpaxosNotReady",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_writes{job="epaxos",instance="bad",state="blocked"}', values: 1x60}
      - {series: 'epaxos_ready{job="epaxos",instance="bad"}', values: 0x60}
      - {series: 'epaxos_writes{job="epaxos",instance="good",state="blocked"}', values: 0x60}
      - {series: 'epaxos_writes{job="epaxos",instance="good",state="work"}', values: 1x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="EpaxosWritesBlocked",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_writes{job="epaxos",instance="bad",state="refused"}', values: 1x60}
      - {series: 'epaxos_ready{job="epaxos",instance="bad"}', values: 1x60}
      - {series: 'epaxos_writes{job="epaxos",instance="good",state="refused"}', values: 0x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="EpaxosWritesRefused",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_data_mismatch{job="epaxos",instance="bad"}', values: 1x60}
      - {series: 'epaxos_data_mismatch{job="epaxos",instance="good"}', values: 0x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="EpaxosDataMismatch",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_hang_seconds{job="epaxos",instance="bad"}', values: 0+60x60}
      - {series: 'epaxos_hang_seconds{job="epaxos",instance="good"}', values: 0x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="EpaxosHangs",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_data_comparison_age_seconds{job="epaxos",instance="bad"}', values: 3600+60x60}
      - {series: 'epaxos_role{job="epaxos",instance="bad",role="voter"}', values: 1x60}
      - {series: 'epaxos_data_comparison_age_seconds{job="epaxos",instance="good"}', values: 300x60}
      - {series: 'epaxos_role{job="epaxos",instance="good",role="voter"}', values: 1x60}
      - {series: 'epaxos_data_comparison_age_seconds{job="epaxos",instance="learner"}', values: 3600+60x60}
      - {series: 'epaxos_role{job="epaxos",instance="learner",role="voter"}', values: 0x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: [{labels: '{alertname="EpaxosDataNotCompared",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_peer_up{job="epaxos",instance="bad",peer="2",name="n2"}', values: 0x60}
      - {series: 'epaxos_peer_up{job="epaxos",instance="good",peer="2",name="n2"}', values: 1x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: [{labels: '{alertname="EpaxosPeerDown",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_peer_behind_commands{job="epaxos",instance="bad",peer="2",name="n2"}', values: 5000x60}
      - {series: 'epaxos_peer_progress_age_seconds{job="epaxos",instance="bad",peer="2",name="n2"}', values: 0+60x60}
      - {series: 'epaxos_peer_behind_commands{job="epaxos",instance="good",peer="2",name="n2"}', values: 5000x60}
      - {series: 'epaxos_peer_progress_age_seconds{job="epaxos",instance="good",peer="2",name="n2"}', values: 1x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="EpaxosReplicaBehind",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_disk_free_bytes{job="epaxos",instance="bad"}', values: 50000000000-100000000x60}
      - {series: 'epaxos_disk_free_min_bytes{job="epaxos",instance="bad"}', values: 1000000000x60}
      - {series: 'epaxos_disk_free_bytes{job="epaxos",instance="good"}', values: 50000000000-1000000x60}
      - {series: 'epaxos_disk_free_min_bytes{job="epaxos",instance="good"}', values: 1000000000x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples: [{labels: '{alertname="EpaxosDiskAlmostFull",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_disk_free_bytes{job="epaxos",instance="bad"}', values: 1200000000x60}
      - {series: 'epaxos_disk_free_min_bytes{job="epaxos",instance="bad"}', values: 1000000000x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples: [{labels: '{alertname="EpaxosDiskAlmostFull",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_certificate_expiry_timestamp_seconds{job="epaxos",instance="bad"}', values: 86400x60}
      - {series: 'epaxos_certificate_expiry_timestamp_seconds{job="epaxos",instance="good"}', values: 864000x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="EpaxosCertificateExpires",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_commands_total{job="epaxos",instance="bad",path="slow"}', values: 0+6000x60}
      - {series: 'epaxos_commands_total{job="epaxos",instance="bad",path="fast"}', values: 0+60x60}
      - {series: 'epaxos_commands_total{job="epaxos",instance="good",path="slow"}', values: 0+60x60}
      - {series: 'epaxos_commands_total{job="epaxos",instance="good",path="fast"}', values: 0+6000x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 40m
        exp_samples: [{labels: '{alertname="EpaxosManyConflicts",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_warnings{job="epaxos",instance="bad"}', values: 1x60}
      - {series: 'epaxos_warnings{job="epaxos",instance="good"}', values: 0x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: [{labels: '{alertname="EpaxosWarning",instance="bad"}', value: 1}]

  # Both have a backup at the beginning, and "good" another one after a day.
  - interval: 1m
    input_series:
      - {series: 'epaxos_backup_timestamp_seconds{job="epaxos",instance="bad"}', values: 60x1700}
      - {series: 'epaxos_backup_timestamp_seconds{job="epaxos",instance="good"}', values: 60x1440 86460x260}
    promql_expr_test:
      - expr: *firing
        eval_time: 26h
        exp_samples: []
      - expr: *firing
        eval_time: 28h
        exp_samples: [{labels: '{alertname="EpaxosNoRecentBackup",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_job_age_seconds{job="agent",instance="bad",queue="mail"}', values: 0+60x60}
      - {series: 'epaxos_job_age_seconds{job="agent",instance="good",queue="mail"}', values: 30x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: [{labels: '{alertname="EpaxosJobsWait",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_jobs{job="agent",instance="bad",queue="mail",state="failed"}', values: 1x60}
      - {series: 'epaxos_jobs{job="agent",instance="good",queue="mail",state="failed"}', values: 0x60}
      - {series: 'epaxos_jobs{job="agent",instance="good",queue="mail",state="due"}', values: 50x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: [{labels: '{alertname="EpaxosJobsFailed",instance="bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'epaxos_job_queue_readable{job="agent",instance="bad",queue="mail"}', values: 0x60}
      - {series: 'epaxos_job_queue_readable{job="agent",instance="good",queue="mail"}', values: 1x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: [{labels: '{alertname="EpaxosJobQueueUnreadable",instance="bad"}', value: 1}]
