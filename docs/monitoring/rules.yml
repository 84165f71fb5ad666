# Recording and alert rules for Prometheus. docs/operate/monitoring.md describes how to load them.
# Alerts for which etcd's users have a name keep that name. `runbook` is a page of this repository.

groups:
  - name: holdfast-records
    rules:
      - record: instance:etcd_disk_wal_fsync_duration_seconds:p99
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))
      # Holdfast counts only its data against the quota. etcd counts its whole file, until it is defragmented.
      - record: instance:etcd_server_quota_used:ratio
        expr: |
          (etcd_mvcc_db_total_size_in_use_in_bytes and holdfast_disk_stalled or etcd_mvcc_db_total_size_in_bytes)
          / (etcd_server_quota_backend_bytes > 0)
      - record: job:etcd_server_leader_changes_seen:increase15m
        expr: max without (instance, pod) (increase(etcd_server_leader_changes_seen_total[15m]))

  - name: holdfast-cluster
    rules:
      - alert: etcdMembersDown
        expr: up{job=~".*(etcd|holdfast).*"} == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: 'Member {{ $labels.instance }} of {{ $labels.job }} does not respond.'
          runbook: docs/operate/troubleshooting.md#a-member-is-down

      # Half of the voters are no majority. A member that is down is a learner if it last reported that within a day,
      # and a member in doubt is a voter that cannot vote.
      - alert: etcdInsufficientMembers
        expr: |
          avg without (instance, pod) (
            (0 * (holdfast_disk_in_doubt{job=~".*(etcd|holdfast).*"} > 0) or up{job=~".*(etcd|holdfast).*"})
            unless last_over_time(etcd_server_is_learner[1d]) == 1
          ) <= 0.5
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value | humanizePercentage }} of the voters of {{ $labels.job }} can vote, which is no majority.'
          runbook: docs/operate/troubleshooting.md#no-leader

      - alert: etcdNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Member {{ $labels.instance }} of {{ $labels.job }} has no leader, so it serves neither writes nor linearizable reads.'
          runbook: docs/operate/troubleshooting.md#no-leader

      # `increase` extrapolates, so that three changes may count as 3.2.
      - alert: etcdHighNumberOfLeaderChanges
        expr: job:etcd_server_leader_changes_seen:increase15m >= 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The leader of {{ $labels.job }} changed {{ $value | humanize }} times in 15 minutes.'
          runbook: docs/operate/troubleshooting.md#slow-requests

      - alert: etcdHighNumberOfFailedProposals
        expr: increase(etcd_server_proposals_failed_total[15m]) >= 6
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value | humanize }} writes through {{ $labels.instance }} of {{ $labels.job }} failed in 15 minutes.'
          runbook: docs/operate/troubleshooting.md#no-leader

  - name: holdfast-member
    rules:
      - alert: HoldfastDiskStalled
        expr: holdfast_disk_stalled == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The disk of {{ $labels.instance }} of {{ $labels.job }} does not return a write. It is full, broken, or hangs.'
          runbook: docs/operate/troubleshooting.md#no-space

      - alert: HoldfastCheckpointDamaged
        expr: holdfast_disk_damaged_checkpoints_total > 0
        labels: { severity: warning }
        annotations:
          summary: 'Member {{ $labels.instance }} of {{ $labels.job }} has found a damaged checkpoint on its disk since it started.'
          runbook: docs/operate/troubleshooting.md#a-checkpoint-is-damaged

      - alert: HoldfastLogDamaged
        expr: holdfast_disk_damaged_logs_total > 0
        labels: { severity: warning }
        annotations:
          summary: 'Member {{ $labels.instance }} of {{ $labels.job }} has found damage in its log since it started.'
          runbook: docs/operate/troubleshooting.md#a-checkpoint-is-damaged

      - alert: HoldfastSplitBrain
        expr: holdfast_split_brain_members > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Member {{ $labels.instance }} of {{ $labels.job }} has met a second cluster. Both accept writes.'
          runbook: docs/operate/split-brain.md#1-notice-the-split

      - alert: HoldfastDataDisputed
        expr: holdfast_data_disputed > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Member {{ $labels.instance }} of {{ $labels.job }} has other keys than another one, and serves none.'
          runbook: docs/operate/troubleshooting.md#data-differs-between-members

      - alert: HoldfastMemberInDoubt
        expr: holdfast_disk_in_doubt > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'Member {{ $labels.instance }} of {{ $labels.job }} may have lost writes, and does not count in the cluster.'
          runbook: docs/operate/troubleshooting.md#a-member-waits-for-another

      - alert: etcdHighFsyncDurations
        expr: instance:etcd_disk_wal_fsync_duration_seconds:p99 > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'One of 100 flushes on {{ $labels.instance }} of {{ $labels.job }} takes longer than {{ $value | humanizeDuration }}.'
          runbook: docs/operate/troubleshooting.md#slow-requests

      - alert: HoldfastMemoryLow
        expr: holdfast_memory_data_bytes / (holdfast_memory_data_limit_bytes > 0) > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its memory for data. Writes fail when it is full.'
          runbook: docs/operate/troubleshooting.md#no-space

      - alert: HoldfastClientMemoryLow
        expr: holdfast_memory_client_bytes / (holdfast_memory_client_limit_bytes > 0) > 0.8 or increase(holdfast_client_memory_disconnected_total[10m]) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} is short of memory for clients, and refuses or disconnects the one that holds most.'
          runbook: docs/operate/memory.md#a-client-that-takes-too-much

      - alert: HoldfastPrefixQuotaLow
        expr: holdfast_prefix_quota_used_ratio >= 0.7
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'A prefix of rule {{ $labels.rule }} on {{ $labels.instance }} of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its quota. From 80% on, new keys are refused.'
          runbook: docs/operate/quotas.md#a-full-prefix

      - alert: HoldfastQuotasFileInvalid
        expr: holdfast_prefix_quota_file_invalid == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} cannot use its --quotas-file, and would not start with it.'
          runbook: docs/operate/quotas.md#the-file

      - alert: etcdDatabaseQuotaLowSpace
        expr: instance:etcd_server_quota_used:ratio > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its quota. Writes fail when it is full.'
          runbook: docs/operate/troubleshooting.md#no-space

      - alert: HoldfastFewFilesLeft
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) etcd_server_has_leader
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} has opened {{ $value | humanizePercentage }} of the files that it may.'
          runbook: docs/operate/tuning.md#cpu-connections-and-requests

      - alert: HoldfastCertificateExpiresSoon
        expr: holdfast_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'A certificate in {{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.'
          runbook: docs/operate/tls.md#expiry-and-rotation

  # These need node_exporter on the machines of the members, and on the one that saves the backups.
  - name: holdfast-machine
    rules:
      # Both exporters of a machine must have the same host in their addresses.
      - alert: HoldfastClockNotSynchronized
        expr: |
          label_replace(node_timex_sync_status == 0, "host", "$1", "instance", "(.*):.*")
          and on (host) label_replace(etcd_server_has_leader, "host", "$1", "instance", "(.*):.*")
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The clock of {{ $labels.host }}, on which a member runs, is not synchronized.'
          runbook: docs/use/past.md#wrong-clocks

      - alert: HoldfastBackupTooOld
        expr: time() - holdfast_backup_last_success_timestamp_seconds > 2 * holdfast_backup_interval_seconds
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'No backup in {{ $labels.directory }} on {{ $labels.instance }} has succeeded for more than two intervals.'
          runbook: docs/operate/backup.md#scheduled-backups

      - alert: HoldfastBackupChangesTooOld
        expr: time() - holdfast_backup_last_delta_timestamp_seconds > 2 * holdfast_backup_delta_interval_seconds + 60
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'The latest changes are not saved in {{ $labels.directory }}.'
          runbook: docs/operate/continuous-backup.md#generations-gaps-and-checks

      - alert: HoldfastBackupNotChecked
        expr: time() - holdfast_backup_last_check_timestamp_seconds > 2 * holdfast_backup_interval_seconds
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'No base in {{ $labels.directory }} has passed a check for more than two intervals.'
          runbook: docs/operate/continuous-backup.md#generations-gaps-and-checks

      - alert: HoldfastBackupCheckFailed
        expr: holdfast_backup_failed_generations > 0
        labels: { severity: critical }
        annotations:
          summary: 'A generation in {{ $labels.directory }} is damaged, or has failed a check.'
          runbook: docs/operate/continuous-backup.md#generations-gaps-and-checks

      - alert: HoldfastBackupNewGeneration
        expr: holdfast_backup_generation > 1 and time() - holdfast_backup_generation_start_timestamp_seconds < 6 * 3600
        labels: { severity: warning }
        annotations:
          summary: 'A new generation has begun in {{ $labels.directory }}, so the cluster may have lost its data.'
          runbook: docs/operate/continuous-backup.md#generations-gaps-and-checks
