# Tests of rules.yml: `promtool test rules rules_test.yml` in this directory.

rule_files: [rules.yml]
evaluation_interval: 1m

tests:
  # A healthy cluster, with each value just within its limit. One of three members is down for two minutes.
  - interval: 1m
    input_series:
      - { series: 'up{job="etcd", instance="a:2379"}', values: '1+0x60' }
      - { series: 'up{job="etcd", instance="b:2379"}', values: '1+0x60' }
      - { series: 'up{job="etcd", instance="c:2379"}', values: '1+0x20 0 0 1+0x40' }
      - { series: 'up{job="web", instance="d:80"}', values: '0+0x60' }
      - { series: 'etcd_server_has_leader{job="etcd", instance="a:2379"}', values: '1+0x60' }
      - { series: 'etcd_server_leader_changes_seen_total{job="etcd", instance="a:2379"}', values: '1+0x20 4+0x40' }
      - { series: 'etcd_server_proposals_failed_total{job="etcd", instance="a:2379"}', values: '0+0x20 5+0x40' }
      - { series: 'holdfast_disk_stalled{job="etcd", instance="a:2379"}', values: '0+0x20 1 0+0x40' }
      - { series: 'holdfast_disk_damaged_checkpoints_total{job="etcd", instance="a:2379"}', values: '0+0x60' }
      - { series: 'holdfast_disk_in_doubt{job="etcd", instance="a:2379"}', values: '0+0x60' }
      - { series: 'holdfast_disk_damaged_logs_total{job="etcd", instance="a:2379"}', values: '0+0x60' }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a:2379", le="0.256"}', values: '0+60x60' }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a:2379", le="+Inf"}', values: '0+60x60' }
      - { series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="a:2379"}', values: '790+0x60' }
      - { series: 'etcd_server_quota_backend_bytes{job="etcd", instance="a:2379"}', values: '1000+0x60' }
      - { series: 'process_open_fds{job="etcd", instance="a:2379"}', values: '790+0x60' }
      - { series: 'process_max_fds{job="etcd", instance="a:2379"}', values: '1000+0x60' }
      # Other programs have this metric too.
      - { series: 'process_open_fds{job="web", instance="d:80"}', values: '1000+0x60' }
      - { series: 'process_max_fds{job="web", instance="d:80"}', values: '1000+0x60' }
      # 15 days.
      - { series: 'holdfast_certificate_expiry_timestamp_seconds{job="etcd", instance="a:2379"}', values: '1296000+0x60' }
      - { series: 'node_timex_sync_status{job="node", instance="a:9100"}', values: '1+0x60' }
      - { series: 'node_timex_sync_status{job="node", instance="d:9100"}', values: '0+0x60' }
      - { series: 'holdfast_backup_interval_seconds{directory="/backup", instance="a:9100"}', values: '1800+0x60' }
      - { series: 'holdfast_backup_last_success_timestamp_seconds{directory="/backup", instance="a:9100"}', values: '0+0x60' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 22m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 30m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 60m, exp_samples: [] }

  # After a compaction without `defrag`: a is Holdfast, b is etcd, and c is Holdfast without a quota.
  - interval: 1m
    input_series:
      - { series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="a:2379"}', values: '900+0x5' }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="a:2379"}', values: '100+0x5' }
      - { series: 'etcd_server_quota_backend_bytes{job="etcd", instance="a:2379"}', values: '1000+0x5' }
      - { series: 'holdfast_disk_stalled{job="etcd", instance="a:2379"}', values: '0+0x5' }
      - { series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="b:2379"}', values: '900+0x5' }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="b:2379"}', values: '100+0x5' }
      - { series: 'etcd_server_quota_backend_bytes{job="etcd", instance="b:2379"}', values: '1000+0x5' }
      - { series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="c:2379"}', values: '900+0x5' }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="c:2379"}', values: '100+0x5' }
      - { series: 'etcd_server_quota_backend_bytes{job="etcd", instance="c:2379"}', values: '0+0x5' }
      - { series: 'holdfast_disk_stalled{job="etcd", instance="c:2379"}', values: '0+0x5' }
    promql_expr_test:
      - expr: instance:etcd_server_quota_used:ratio
        eval_time: 5m
        exp_samples:
          - { labels: 'instance:etcd_server_quota_used:ratio{job="etcd", instance="a:2379"}', value: 0.1 }
          - { labels: 'instance:etcd_server_quota_used:ratio{job="etcd", instance="b:2379"}', value: 0.9 }

  # Two of three members are down, and the third has every fault.
  - interval: 1m
    input_series:
      - { series: 'up{job="etcd", instance="a:2379"}', values: '1+0x60' }
      - { series: 'up{job="etcd", instance="b:2379"}', values: '0+0x60' }
      - { series: 'up{job="etcd", instance="c:2379"}', values: '0+0x60' }
      - { series: 'etcd_server_has_leader{job="etcd", instance="a:2379"}', values: '0+0x60' }
      - { series: 'etcd_server_leader_changes_seen_total{job="etcd", instance="a:2379"}', values: '0+1x60' }
      - { series: 'etcd_server_proposals_failed_total{job="etcd", instance="a:2379"}', values: '0+2x60' }
      - { series: 'holdfast_disk_stalled{job="etcd", instance="a:2379"}', values: '1+0x60' }
      - { series: 'holdfast_disk_damaged_checkpoints_total{job="etcd", instance="a:2379"}', values: '1+0x60' }
      - { series: 'holdfast_disk_in_doubt{job="etcd", instance="a:2379"}', values: '1+0x60' }
      - { series: 'holdfast_split_brain_members{job="etcd", instance="a:2379"}', values: '2+0x60' }
      - { series: 'holdfast_data_disputed{job="etcd", instance="a:2379"}', values: '1+0x60' }
      - { series: 'holdfast_disk_damaged_logs_total{job="etcd", instance="a:2379"}', values: '1+0x60' }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a:2379", le="1"}', values: '0+0x60' }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a:2379", le="2"}', values: '0+60x60' }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a:2379", le="+Inf"}', values: '0+60x60' }
      - { series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="a:2379"}', values: '900+0x60' }
      - { series: 'etcd_server_quota_backend_bytes{job="etcd", instance="a:2379"}', values: '1000+0x60' }
      - { series: 'holdfast_memory_client_bytes{job="etcd", instance="a:2379"}', values: '900+0x60' }
      - { series: 'holdfast_memory_client_limit_bytes{job="etcd", instance="a:2379"}', values: '1000+0x60' }
      - { series: 'holdfast_prefix_quota_used_ratio{job="etcd", instance="a:2379", rule="1"}', values: '0.75+0x60' }
      - { series: 'holdfast_prefix_quota_file_invalid{job="etcd", instance="a:2379"}', values: '1+0x60' }
      - { series: 'holdfast_memory_data_bytes{job="etcd", instance="a:2379"}', values: '900+0x60' }
      - { series: 'holdfast_memory_data_limit_bytes{job="etcd", instance="a:2379"}', values: '1000+0x60' }
      - { series: 'process_open_fds{job="etcd", instance="a:2379"}', values: '950+0x60' }
      - { series: 'process_max_fds{job="etcd", instance="a:2379"}', values: '1000+0x60' }
      # 10 days.
      - series: 'holdfast_certificate_expiry_timestamp_seconds{job="etcd", instance="a:2379", port="peer", file="m1.pem"}'
        values: '864000+0x60'
      - { series: 'node_timex_sync_status{job="node", instance="a:9100"}', values: '0+0x60' }
      - { series: 'holdfast_backup_interval_seconds{directory="/backup", instance="a:9100"}', values: '600+0x60' }
      - { series: 'holdfast_backup_last_success_timestamp_seconds{directory="/backup", instance="a:9100"}', values: '0+0x60' }
    alert_rule_test:
      - { alertname: etcdMembersDown, eval_time: 2m, exp_alerts: [] }
      - alertname: etcdMembersDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'b:2379' }
            exp_annotations:
              summary: 'Member b:2379 of etcd does not respond.'
              runbook: docs/operate/troubleshooting.md#a-member-is-down
          - exp_labels: { severity: warning, job: etcd, instance: 'c:2379' }
            exp_annotations:
              summary: 'Member c:2379 of etcd does not respond.'
              runbook: docs/operate/troubleshooting.md#a-member-is-down
      - alertname: etcdInsufficientMembers
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, job: etcd }
            exp_annotations:
              summary: '0% of the voters of etcd can vote, which is no majority.'
              runbook: docs/operate/troubleshooting.md#no-leader
      - alertname: etcdNoLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'Member a:2379 of etcd has no leader, so it serves neither writes nor linearizable reads.'
              runbook: docs/operate/troubleshooting.md#no-leader
      - alertname: etcdHighNumberOfLeaderChanges
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd }
            exp_annotations:
              summary: 'The leader of etcd changed 15 times in 15 minutes.'
              runbook: docs/operate/troubleshooting.md#slow-requests
      - alertname: etcdHighNumberOfFailedProposals
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: '30 writes through a:2379 of etcd failed in 15 minutes.'
              runbook: docs/operate/troubleshooting.md#no-leader
      - alertname: HoldfastDiskStalled
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'The disk of a:2379 of etcd does not return a write. It is full, broken, or hangs.'
              runbook: docs/operate/troubleshooting.md#no-space
      - alertname: HoldfastLogDamaged
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'Member a:2379 of etcd has found damage in its log since it started.'
              runbook: docs/operate/troubleshooting.md#a-checkpoint-is-damaged
      - alertname: HoldfastSplitBrain
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'Member a:2379 of etcd has met a second cluster. Both accept writes.'
              runbook: docs/operate/split-brain.md#1-notice-the-split
      - alertname: HoldfastDataDisputed
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'Member a:2379 of etcd has other keys than another one, and serves none.'
              runbook: docs/operate/troubleshooting.md#data-differs-between-members
      - alertname: HoldfastMemberInDoubt
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'Member a:2379 of etcd may have lost writes, and does not count in the cluster.'
              runbook: docs/operate/troubleshooting.md#a-member-waits-for-another
      - alertname: HoldfastCheckpointDamaged
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'Member a:2379 of etcd has found a damaged checkpoint on its disk since it started.'
              runbook: docs/operate/troubleshooting.md#a-checkpoint-is-damaged
      - alertname: etcdHighFsyncDurations
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'One of 100 flushes on a:2379 of etcd takes longer than 1.99s.'
              runbook: docs/operate/troubleshooting.md#slow-requests
      - alertname: HoldfastClientMemoryLow
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'a:2379 of etcd is short of memory for clients, and refuses or disconnects the one that holds most.'
              runbook: docs/operate/memory.md#a-client-that-takes-too-much
      - alertname: HoldfastPrefixQuotaLow
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'a:2379', rule: '1' }
            exp_annotations:
              summary: 'A prefix of rule 1 on a:2379 of etcd uses 75% of its quota. From 80% on, new keys are refused.'
              runbook: docs/operate/quotas.md#a-full-prefix
      - alertname: HoldfastQuotasFileInvalid
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'a:2379 of etcd cannot use its --quotas-file, and would not start with it.'
              runbook: docs/operate/quotas.md#the-file
      - alertname: HoldfastMemoryLow
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'a:2379 of etcd uses 90% of its memory for data. Writes fail when it is full.'
              runbook: docs/operate/troubleshooting.md#no-space
      - alertname: etcdDatabaseQuotaLowSpace
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'a:2379 of etcd uses 90% of its quota. Writes fail when it is full.'
              runbook: docs/operate/troubleshooting.md#no-space
      - alertname: HoldfastFewFilesLeft
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'a:2379' }
            exp_annotations:
              summary: 'a:2379 of etcd has opened 95% of the files that it may.'
              runbook: docs/operate/tuning.md#cpu-connections-and-requests
      - alertname: HoldfastCertificateExpiresSoon
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, job: etcd, instance: 'a:2379', port: peer, file: m1.pem }
            exp_annotations:
              summary: 'A certificate in m1.pem on a:2379 expires in 9d 23h 0m 0s.'
              runbook: docs/operate/tls.md#expiry-and-rotation
      - alertname: HoldfastClockNotSynchronized
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: node, instance: 'a:9100', host: a }
            exp_annotations:
              summary: 'The clock of a, on which a member runs, is not synchronized.'
              runbook: docs/use/past.md#wrong-clocks
      - { alertname: HoldfastBackupTooOld, eval_time: 25m, exp_alerts: [] }
      - alertname: HoldfastBackupTooOld
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, directory: /backup, instance: 'a:9100' }
            exp_annotations:
              summary: 'No backup in /backup on a:9100 has succeeded for more than two intervals.'
              runbook: docs/operate/backup.md#scheduled-backups

  # A continuous backup that works for 20 minutes, then fails a check, begins a generation, and stops.
  - interval: 1m
    input_series:
      - { series: 'holdfast_backup_interval_seconds{directory="/b"}', values: '600+0x60' }
      - { series: 'holdfast_backup_delta_interval_seconds{directory="/b"}', values: '10+0x60' }
      - { series: 'holdfast_backup_last_delta_timestamp_seconds{directory="/b"}', values: '0+60x20 1200+0x40' }
      - { series: 'holdfast_backup_last_check_timestamp_seconds{directory="/b"}', values: '0+0x10 600+0x50' }
      - { series: 'holdfast_backup_failed_generations{directory="/b"}', values: '0+0x20 1+0x40' }
      - { series: 'holdfast_backup_generation{directory="/b"}', values: '1+0x20 2+0x40' }
      - { series: 'holdfast_backup_generation_start_timestamp_seconds{directory="/b"}', values: '0+0x20 1200+0x40' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 20m, exp_samples: [] }
    alert_rule_test:
      - alertname: HoldfastBackupChangesTooOld
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: critical, directory: /b }
            exp_annotations:
              summary: 'The latest changes are not saved in /b.'
              runbook: docs/operate/continuous-backup.md#generations-gaps-and-checks
      - alertname: HoldfastBackupNotChecked
        eval_time: 50m
        exp_alerts:
          - exp_labels: { severity: warning, directory: /b }
            exp_annotations:
              summary: 'No base in /b has passed a check for more than two intervals.'
              runbook: docs/operate/continuous-backup.md#generations-gaps-and-checks
      - alertname: HoldfastBackupCheckFailed
        eval_time: 22m
        exp_alerts:
          - exp_labels: { severity: critical, directory: /b }
            exp_annotations:
              summary: 'A generation in /b is damaged, or has failed a check.'
              runbook: docs/operate/continuous-backup.md#generations-gaps-and-checks
      - alertname: HoldfastBackupNewGeneration
        eval_time: 22m
        exp_alerts:
          - exp_labels: { severity: warning, directory: /b }
            exp_annotations:
              summary: 'A new generation has begun in /b, so the cluster may have lost its data.'
              runbook: docs/operate/continuous-backup.md#generations-gaps-and-checks

  - name: only members that can vote count towards a majority
    interval: 1m
    input_series:
      # Two of three voters run, and the learner has gone down.
      - { series: 'up{job="etcd-a", instance="a:2379"}', values: '1+0x20' }
      - { series: 'up{job="etcd-a", instance="b:2379"}', values: '1+0x20' }
      - { series: 'up{job="etcd-a", instance="c:2379"}', values: '0+0x20' }
      - { series: 'up{job="etcd-a", instance="d:2379"}', values: '1 1 0+0x18' }
      - { series: 'etcd_server_is_learner{job="etcd-a", instance="d:2379"}', values: '1 1 stale' }
      # One of two voters runs, and the learner too.
      - { series: 'up{job="etcd-b", instance="a:2379"}', values: '1+0x20' }
      - { series: 'up{job="etcd-b", instance="b:2379"}', values: '0+0x20' }
      - { series: 'up{job="etcd-b", instance="c:2379"}', values: '1+0x20' }
      - { series: 'etcd_server_is_learner{job="etcd-b", instance="a:2379"}', values: '1 1 0+0x18' }
      - { series: 'etcd_server_is_learner{job="etcd-b", instance="c:2379"}', values: '1+0x20' }
      # Two of three voters run, but one of them is in doubt.
      - { series: 'up{job="etcd-c", instance="a:2379"}', values: '1+0x20' }
      - { series: 'up{job="etcd-c", instance="b:2379"}', values: '1+0x20' }
      - { series: 'up{job="etcd-c", instance="c:2379"}', values: '0+0x20' }
      - { series: 'holdfast_disk_in_doubt{job="etcd-c", instance="a:2379"}', values: '0+0x20' }
      - { series: 'holdfast_disk_in_doubt{job="etcd-c", instance="b:2379"}', values: '1+0x20' }
    alert_rule_test:
      - alertname: etcdInsufficientMembers
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, job: etcd-b }
            exp_annotations:
              summary: '50% of the voters of etcd-b can vote, which is no majority.'
              runbook: docs/operate/troubleshooting.md#no-leader
          - exp_labels: { severity: critical, job: etcd-c }
            exp_annotations:
              summary: '33.33% of the voters of etcd-c can vote, which is no majority.'
              runbook: docs/operate/troubleshooting.md#no-leader
