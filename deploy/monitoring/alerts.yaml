# Prometheus alert rules. They expect the scrape jobs `fluvial-hubs` and `fluvial-agents`.
groups:
  - name: fluvial-hubs
    rules:
      - alert: FluvialHubDown
        expr: up{job="fluvial-hubs"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The hub at {{ $labels.instance }} does not answer."
          description: "Start it, or replace it with `fluvial hub remove` and `fluvial hub join`."
      - alert: FluvialNoLeader
        expr: absent(fluvial_hub_has_leader == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No hub has a leader, so nothing can be changed."
          description: "Start the missing hubs. Caches and mounts keep working meanwhile."
      - alert: FluvialHubCutOff
        expr: fluvial_hub_has_leader == 0 and on () max(fluvial_hub_has_leader) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The hub at {{ $labels.instance }} has no leader, while others have."
          description: "Its /readyz says why. Check its disk and its network."
      - alert: FluvialFrequentElections
        expr: max(changes(fluvial_hub_term[30m])) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The hubs keep electing new leaders."
          description: "Look for a slow disk or packet loss with `fluvial doctor`."
      - alert: FluvialHubErrors
        expr: sum(rate(fluvial_hub_requests_total{protocol="rest",code=~"5.."}[5m])) / sum(rate(fluvial_hub_requests_total{protocol="rest"}[5m])) > 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Over a tenth of the API requests fail."
          description: "See the hubs' logs."
      - alert: FluvialHubLowOnSpace
        expr: fluvial_hub_disk_pressure >= 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The hub at {{ $labels.instance }} is low on disk space."
          description: "Enlarge its disk, or delete objects that are not needed. `fluvial doctor` says how much room is left."
      - alert: FluvialHubRefusesWrites
        expr: fluvial_hub_disk_pressure == 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Writes are refused, because the disk of the hub at {{ $labels.instance }} is nearly full."
          description: "Enlarge its disk, or delete objects that are not needed. Writes then resume by themselves."
  - name: fluvial-machines
    rules:
      - alert: FluvialDiskAlmostFull
        expr: fluvial_disk_available_bytes < 0.1 * fluvial_disk_size_bytes and fluvial_disk_available_bytes < 4 * 2^30
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left."
          description: "Free some space or enlarge it. A hub with a full disk stops until there is room."
      - alert: FluvialDiskAlmostOutOfInodes
        expr: fluvial_disk_available_inodes < 0.1 * fluvial_disk_inodes and fluvial_disk_available_inodes < 1e6
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanize }} inodes left."
          description: "Delete files that are not needed, or enlarge it. Without inodes, no new version can be stored."
      - alert: FluvialCertificateNotRenewed
        expr: fluvial_certificate_expiration_timestamp_seconds - time() < 6 * 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} was not renewed."
          description: "See its log. This rule assumes the default lifetime of 24 hours."
      - alert: FluvialAgentDown
        expr: up{job="fluvial-agents"} == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The agent or node at {{ $labels.instance }} does not answer."
          description: "Start it, and see its log."
      - alert: FluvialAgentRefused
        expr: fluvial_agent_connection_state{state=~"refused|conflict"} == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The hub refuses the agent at {{ $labels.instance }}."
          description: "Its log says whether it must join again, or another agent has its identity."
      - alert: FluvialWorkKeepsFailing
        expr: fluvial_agent_failing_assignments > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Work of the kind {{ $labels.kind }} keeps failing at {{ $labels.instance }}."
          description: "`fluvial status` has the reasons."
      - alert: FluvialEngineRestarts
        expr: increase(fluvial_agent_engine_restarts_total[15m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A cache engine at {{ $labels.instance }} has crashed or was killed."
          description: "The dataset's events and the agent's log say why."
  - name: fluvial-fleet
    rules:
      - alert: FluvialClusterUnreachable
        expr: max(fluvial_clusters{state="Unreachable"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Unreachable clusters: {{ $value }}."
          description: "`fluvial doctor` names them. Nothing is deleted meanwhile."
      - alert: FluvialSyncBehind
        expr: max by (storage) (fluvial_sync_lag_seconds) > 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A sync into {{ $labels.storage }} is {{ $value | humanizeDuration }} behind."
          description: "See `fluvial query \"select * from syncs\"`."
      - alert: FluvialOperationStuck
        expr: max by (kind) (fluvial_stuck_operations) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Operations of the kind {{ $labels.kind }} that are stalled: {{ $value }}."
          description: "`fluvial status` says what they wait for. They go on by themselves when it is back."
      - alert: FluvialScheduleFailing
        expr: max by (kind) (fluvial_failing_schedules) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Schedules of the kind {{ $labels.kind }} that fail: {{ $value }}."
          description: "`fluvial status` has the reasons. The alert ends when a run completes."
  - name: fluvial-data
    rules:
      - alert: FluvialDatasetsAtRisk
        expr: max(fluvial_datasets_at_risk) > 0
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "Datasets with too few copies: {{ $value }}."
          description: "`fluvial status` names them, with the reasons. `fluvial protect` keeps a number of copies."
      - alert: FluvialTagsAtRisk
        expr: max(fluvial_tags_at_risk) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Tagged versions with too few copies: {{ $value }}."
          description: "`fluvial status` names them."
      - alert: FluvialStorageUnreachable
        expr: max(fluvial_storages{state="Unreachable"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Unreachable Storages: {{ $value }}."
          description: "`fluvial doctor` says why. Their copies count again when they are back."
      - alert: FluvialCopyDamaged
        expr: max by (state) (fluvial_copies{state=~"Damaged|Missing"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Copies that are {{ $labels.state }}: {{ $value }}."
          description: "`fluvial status` names them, and `fluvial verify DATASET --repair` repairs them."
      # These two stay silent in a fleet that has never had a backup or a check.
      - alert: FluvialBackupOld
        expr: time() - max(fluvial_last_backup_timestamp_seconds > 0) > 8 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "No backup has succeeded for {{ $value | humanizeDuration }}."
          description: "See `fluvial status`. This rule assumes at least one backup a week."
      - alert: FluvialCheckOld
        expr: time() - max(fluvial_last_check_timestamp_seconds > 0) > 35 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "No copy has been checked for {{ $value | humanizeDuration }}."
          description: "Run `fluvial verify`, or let `fluvial protect` do it. This rule assumes at least one check a month."
      - alert: FluvialHubSnapshotOld
        expr: time() - max(fluvial_last_hub_snapshot_timestamp_seconds) > 86400
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: "No hub snapshot has been saved for two days."
          description: "Run `fluvial hub snapshot save` on a timer, or see why that fails."
