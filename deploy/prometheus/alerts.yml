# Alert rules for Prometheus. docs/metrics.md describes the metrics, and each runbook_url says what to do.
groups:
  - name: epaxos
    rules:
      - alert: EpaxosReplicaDown
        expr: up{job="epaxos"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: "The others continue as long as a quorum is up. Start it again, or replace it if its disk is lost."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#a-machine-died

      - alert: EpaxosWritesBlocked
        expr: epaxos_writes{state="blocked"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} finds no quorum that works"
          description: "Its page and \"epaxos check\" name the replicas or links to repair."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#writes-are-blocked

      - alert: EpaxosWritesRefused
        expr: epaxos_writes{state="refused"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Writes are refused for lack of disk space, according to {{ $labels.instance }}"
          description: "Reads and deletes work. \"epaxos check\" names the disks, and \"epaxos usage\" what fills them."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#a-disk-is-full

      - alert: EpaxosNotReady
        expr: epaxos_ready == 0 unless on (job, instance) epaxos_writes{state="blocked"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot serve requests"
          description: "/readyz and \"epaxos status\" say why."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#monitor-it

      - alert: EpaxosDataMismatch
        expr: epaxos_data_mismatch == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} and another replica have different data"
          description: "A replica that differs from a majority retires. \"epaxos check\" shows which ones differ."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#the-replicas-have-different-data

      - alert: EpaxosHangs
        expr: epaxos_hang_seconds > 30
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has done nothing for {{ $value }} s"
          description: "Its log shows where it hangs. Check its disk, and restart it."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#a-replica-hangs

      - alert: EpaxosDataNotCompared
        expr: epaxos_data_comparison_age_seconds > 3600 and on (instance) epaxos_role{role="voter"} == 1
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} has not compared its data with a majority for an hour"
          description: "Check storage.compare_period on all replicas, and whether this one is far behind."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#the-replicas-have-different-data

      - alert: EpaxosPeerDown
        expr: epaxos_peer_up == 0
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} cannot reach replica {{ $labels.peer }}"
          description: "Check the network between them if both are running."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#monitor-it

      - alert: EpaxosReplicaBehind
        expr: epaxos_peer_behind_commands > 1000 and epaxos_peer_progress_age_seconds > 60
        for: 1m
        labels: {severity: warn}
        annotations:
          summary: "Replica {{ $labels.peer }} makes no progress"
          description: "Until it catches up, the others cannot delete their logs, which costs them memory and disk space."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#a-machine-died

      - alert: EpaxosDiskAlmostFull
        expr: >-
          predict_linear(epaxos_disk_free_bytes[1h], 12 * 3600) < predict_linear(epaxos_disk_free_min_bytes[1h], 12 * 3600)
          or epaxos_disk_free_bytes < epaxos_disk_free_min_bytes + 5e8
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "The disk of {{ $labels.instance }} will soon be full"
          description: "A replica stops serving writes before its disk is full, and continues when there is space again."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#a-disk-is-full

      - alert: EpaxosCertificateExpires
        expr: epaxos_certificate_expiry_timestamp_seconds - time() < 7 * 86400 # lower it for short-lived certificates
        labels: {severity: warn}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/certificates.md#replace-a-certificate

      - alert: EpaxosManyConflicts
        expr: >-
          rate(epaxos_commands_total{path="slow"}[15m]) > ignoring (path) rate(epaxos_commands_total{path="fast"}[15m])
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "Most commands of {{ $labels.instance }} need two round trips"
          description: "Several regions write the same keys, or a replica of the nearest quorum is slow."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#a-write-is-slow

      # For a backup every night. The gauge is 0 until the first one.
      - alert: EpaxosNoRecentBackup
        expr: time() - epaxos_backup_timestamp_seconds > 26 * 3600
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "The cluster of {{ $labels.instance }} has had no complete backup for more than a day"
          description: "\"epaxos check\" has the time of the last one. Look at the job that runs \"epaxos snapshot save\"."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#back-up-every-night

      - alert: EpaxosWarning
        expr: epaxos_warnings > 0
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} reports a problem"
          description: "\"epaxos status\" prints it."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/operations.md#monitor-it

      # These need an agent with --job-queues. Choose the times that your queues can afford.
      - alert: EpaxosJobsWait
        expr: epaxos_job_age_seconds > 600
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "A job of queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}"
          description: "Its workers have stopped, or are too few. See \"epaxos job status\"."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/jobs.md#watch-a-queue

      - alert: EpaxosJobsFailed
        expr: epaxos_jobs{state="failed"} > 0
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "Queue {{ $labels.queue }} has {{ $value }} failed jobs"
          description: "\"epaxos job list --failed\" shows why. They stay until you retry or drop them."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/jobs.md#failed-jobs

      - alert: EpaxosJobQueueUnreadable
        expr: epaxos_job_queue_readable == 0
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} cannot read queue {{ $labels.queue }}, so its alerts cannot fire"
          description: "\"epaxos job status\" with the profile of the agent says why."
          runbook_url: https://github.com/epaxos/epaxos/blob/main/docs/jobs.md#watch-a-queue
