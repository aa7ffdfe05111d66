# Alert rules for clusters of Stanchion or etcd 3.7. `docs/monitoring.md` describes them.
#
# `EtcdMemberDown` expects that the name of the scrape job contains `etcd` or `stanchion`. The other rules work with any name.
groups:
  - name: etcd
    rules:
      # A standby never has a leader.
      - alert: EtcdNoLeader
        expr: etcd_server_has_leader == 0 unless max_over_time(stanchion_standby_lag_seconds[5m]) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has no leader: it refuses writes and linearizable reads"
          action: "Start the missing members. A majority must run and reach each other on the peer port."

      # The gauge etcd_debugging_server_alarms is not reliable in etcd: it may stay above 0 after `alarm disarm`.
      - alert: EtcdAlarm
        expr: sum by (job, grpc_code) (rate(grpc_server_handled_total{grpc_code=~"ResourceExhausted|DataLoss"}[5m])) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: an alarm is active, and requests are refused with {{ $labels.grpc_code }}"
          action: "ResourceExhausted: the database is full; compact, defragment, disarm. DataLoss: the stores of two members differ."

      - alert: EtcdMemberDown
        expr: up{job=~".*(etcd|stanchion).*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: "Start the member and read its log. Without a majority, the cluster stops."

      # If a target is down, EtcdMemberDown reports it.
      - alert: EtcdPeerDisconnected
        expr: |
          max by (job, Remote) (etcd_network_active_peers == 0 and etcd_network_known_peers == 1)
            and on (job) min by (job) (up) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: other members cannot reach member {{ $labels.Remote }}"
          action: "Check the network, the firewall and the certificates between the members on the peer port."

      - alert: EtcdMemberRestarts
        expr: changes(process_start_time_seconds[15m]) >= 3 and on (instance, job) etcd_server_has_leader
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times within 15 minutes"
          action: "Read the last lines of its log before each start, and look for kills due to lack of memory."

      - alert: EtcdLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[15m]) >= 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value }} changes of the leader within 15 minutes"
          action: "Look for a slow disk, an overloaded machine or a slow network. Raise --election-timeout."

      - alert: EtcdSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5
          or stanchion_member_condition{cause=~"hung-log|hung-database"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: {{ if $labels.cause }}its disk hangs{{ else }}1 % of the syncs of the write-ahead log take more than {{ $value }} s{{ end }}"
          action: "Move the log to a faster disk with --wal-dir, or remove other load from the disk."

      - alert: EtcdDatabaseNearQuota
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.8
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the database uses {{ $value | humanizePercentage }} of its quota"
          action: "Compact and defragment, or raise --quota-backend-bytes. At 100 %, the cluster refuses writes."

      # Only the leader writes the backup, so the newest time of all members counts. The metric is 0 without a backup,
      # and 1 without a verified state. Members that have just started get 10 minutes for their first base, unless they are refused.
      - alert: EtcdBackupLate
        expr: time() - max by (job) (stanchion_backup_archived_timestamp_seconds > 0) > 60
          unless (max by (job) (stanchion_backup_archived_timestamp_seconds) == 1
            and max by (job) (stanchion_backup_refused) == 0
            and min by (job) (process_start_time_seconds) + 600 >= time())
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: the backup has no restorable state of the last minute"
          action: "Run stanchion ctl doctor. Check the target of --backup-to: space, permissions and network. The leader's log has the error."

      # Followers report that they do not find the leader's writes. If most members do, the leader differs. A tie names both sides.
      - alert: EtcdBackupDiffers
        expr: (stanchion_backup_elsewhere == 1 and on (job) avg by (job) (stanchion_backup_elsewhere) <= 0.5)
          or (etcd_server_is_leader == 1 and on (job) avg by (job) (stanchion_backup_elsewhere) >= 0.5)
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} shares its backup archive with no majority"
          action: "Compare its --backup-to, the mount, the keys and the credentials with those of the other members."

      - alert: EtcdDamage
        expr: time() - stanchion_damage_timestamp_seconds < 180 or stanchion_member_condition{cause=~"covered|disputed|diverged"} == 1 or stanchion_disputed_databases != 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} {{ if eq $labels.cause `covered` }}has its files covered by a volume{{ else if $labels.cause }}differs from other members{{ else if not $labels.part }}keeps other data as db.disputed{{ else }}has found its {{ $labels.part }} damaged; repair: {{ $labels.repair }}{{ end }}"
          action: "Run stanchion ctl doctor, and check the disk and the memory of the machine. The member's log has the details."

      - alert: EtcdFileDescriptors
        expr: process_open_fds / process_max_fds > 0.8 and on (instance, job) etcd_server_has_leader
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          action: "Raise LimitNOFILE, and look for clients that open too many connections."

      - alert: EtcdRequestsFail
        expr: |
          sum by (job, instance) (rate(grpc_server_handled_total{
            grpc_service=~"etcdserverpb.*", grpc_code=~"Unavailable|DeadlineExceeded|ResourceExhausted|Internal|DataLoss|Unknown"}[5m]))
            / sum by (job, instance) (rate(grpc_server_handled_total{grpc_service=~"etcdserverpb.*"}[5m])) > 0.01
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the requests fail because of the cluster"
          action: "Look at the other alerts and at the member's log. docs/errors.md explains each error."
