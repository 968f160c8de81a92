# Alert rules for Prometheus. docs/metrics.md describes the metrics, docs/operations.md what to do.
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

      - alert: EpaxosNotReady
        expr: epaxos_ready == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot serve requests"
          description: "/readyz and \"epaxos status\" say why."

      - alert: EpaxosDataMismatch
        expr: epaxos_data_mismatch == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} and another replica have different data"
          description: "A replica that differs from a majority retires. \"epaxos check\" shows which ones differ."

      - alert: EpaxosHangs
        expr: epaxos_hang_seconds > 30
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has done nothing for {{ $value }} s"
          description: "Its log shows where it hangs. Check its disk, and restart it."

      - alert: EpaxosDataNotCompared
        expr: epaxos_data_comparison_age_seconds > 3600 and on (instance) epaxos_role{role="voter"} == 1
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} has not compared its data with a majority for an hour"
          description: "Check storage.compare_period on all replicas, and whether this one is far behind."

      - alert: EpaxosPeerDown
        expr: epaxos_peer_up == 0
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} cannot reach replica {{ $labels.peer }}"
          description: "Check the network between them if both are running."

      - alert: EpaxosReplicaBehind
        expr: epaxos_peer_behind_commands > 1000 and epaxos_peer_progress_age_seconds > 60
        for: 1m
        labels: {severity: warn}
        annotations:
          summary: "Replica {{ $labels.peer }} makes no progress"
          description: "Until it catches up, the others cannot delete their logs, which costs them memory and disk space."

      - alert: EpaxosDiskAlmostFull
        expr: >-
          predict_linear(epaxos_disk_free_bytes[1h], 12 * 3600) < predict_linear(epaxos_disk_free_min_bytes[1h], 12 * 3600)
          or epaxos_disk_free_bytes < epaxos_disk_free_min_bytes + 5e8
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "The disk of {{ $labels.instance }} will soon be full"
          description: "A replica stops serving writes before its disk is full, and continues when there is space again."

      - alert: EpaxosCertificateExpires
        expr: epaxos_certificate_expiry_timestamp_seconds - time() < 7 * 86400 # lower it for short-lived certificates
        labels: {severity: warn}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"

      - alert: EpaxosManyConflicts
        expr: >-
          rate(epaxos_commands_total{path="slow"}[15m]) > ignoring (path) rate(epaxos_commands_total{path="fast"}[15m])
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "Most commands of {{ $labels.instance }} need two round trips"
          description: "Several regions write the same keys, or a replica of the nearest quorum is slow."

      - alert: EpaxosWarning
        expr: epaxos_warnings > 0
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} reports a problem"
          description: "\"epaxos status\" prints it."
