# Prometheus alert rules: docs/monitoring.md. `page` needs immediate action, `ticket` action within days.
groups:
  - name: ottla
    rules:
      - alert: OttlaBrokerDown
        expr: up{job="ottla"} == 0
        for: 2m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} does not answer"}
      - alert: OttlaNoBrokers
        expr: absent(up{job="ottla"})
        for: 2m
        labels: {severity: page}
        annotations: {summary: "Prometheus finds no broker to scrape"}
      - alert: OttlaNoController
        expr: sum(kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 1m
        labels: {severity: page}
        annotations: {summary: "{{ $value }} active controllers, where there must be one: see `ottla cluster quorum`"}
      - alert: OttlaVoterMissing
        expr: max(ottla_metadata_voters_missing) > 0
        for: 10m
        labels: {severity: page}
        annotations: {summary: "{{ $value }} metadata voters are down or have lost their disk: see `ottla cluster quorum`"}
      - alert: OttlaPartitionsOffline
        expr: sum(kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "{{ $value }} partitions have no leader: see `ottla partition list`"}
      - alert: OttlaPartitionsRefuseWrites
        expr: sum(kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 2m
        labels: {severity: page}
        annotations: {summary: "{{ $value }} partitions have fewer replicas in sync than min.insync.replicas or a majority"}
      - alert: OttlaPartitionsFailed
        expr: max by (kind) (ottla_cluster_risks{severity="error", kind=~"offline|writes_refused|records_set_aside|damaged_records|outdated_disk"}) > 0
        for: 2m
        labels: {severity: page}
        annotations: {summary: "{{ $value }} partitions have the failure {{ $labels.kind }}: `ottla cluster health` shows the cause"}
      - alert: OttlaTaskFailing
        expr: ottla_task_failing{severity="error"} > 0
        for: 2m
        labels: {severity: page}
        annotations: {summary: "The task {{ $labels.task }} keeps failing on {{ $labels.instance }}: `ottla cluster health` shows the cause"}
      - alert: OttlaLimitNear
        expr: ottla_limit_used / ottla_limit_max >= 0.75
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} is near its limit {{ $labels.limit }}: `ottla cluster health` shows the fix"}
      - alert: OttlaLogDirectoryFailed
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        labels: {severity: page}
        annotations: {summary: "A log directory of {{ $labels.instance }} is out of use: its log says why"}
      - alert: OttlaLogDirectorySlow
        expr: ottla_log_directory_slow > 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.directory }} of {{ $labels.instance }} hangs or is very slow: check its disk"}
      - alert: OttlaLogDirectorySaturated
        expr: ottla_log_directory_saturated > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.directory }} of {{ $labels.instance }} gets more writes than it can take: `ottla cluster health` names the topics"}
      - alert: OttlaBrokerSlow
        expr: ottla_node_slow > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "Node {{ $labels.node }} is much slower than its peers and has given up its leaders: check its {{ $labels.cause }}"}
      - alert: OttlaDiskNearlyFull
        expr: |
          ottla_log_directory_usable_bytes / ottla_log_directory_total_bytes < 0.1
          or (ottla_log_directory_usable_bytes / ottla_log_directory_total_bytes and ottla_log_directory_space_level > 0)
        for: 10m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.directory }} of {{ $labels.instance }} has {{ $value | humanizePercentage }} left"}
      - alert: OttlaDiskFull
        expr: ottla_log_directory_space_level == 2
        labels: {severity: page}
        annotations: {summary: "{{ $labels.directory }} of {{ $labels.instance }} refuses producers: delete topics, lower retention or enlarge the disk"}
      - alert: OttlaReplicasBehind
        expr: sum(kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "{{ $value }} partitions have a replica that is not in sync"}
      - alert: OttlaGroupStands
        expr: |
          sum by (consumergroup, topic) (kafka_consumergroup_lag) > 0
          and sum by (consumergroup, topic) (delta(kafka_consumergroup_current_offset[15m])) == 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "Consumer group {{ $labels.consumergroup }} is stalled: it has lag on {{ $labels.topic }} and its offsets do not advance; see `ottla group lag`"}
      - alert: OttlaGroupLagUnknown
        expr: sum by (consumergroup, topic) (ottla_consumergroup_lag_unknown_partitions) > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "The lag of {{ $labels.consumergroup }} lacks {{ $value }} partitions of {{ $labels.topic }}: see `ottla group lag`"}
      - alert: OttlaBatchesRefused
        expr: sum by (error) (rate(ottla_produce_batches_refused_total[5m])) > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "Producers are refused with {{ $labels.error }}: the brokers' logs name them"}
      - alert: OttlaSecondTierStands
        expr: |
          sum by (topic) (min_over_time(kafka_server_brokertopicmetrics_remotecopylagbytes[1h])) > 0
          and sum by (topic) (increase(kafka_server_brokertopicmetrics_remotecopybytes_total[1h])) == 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "Tiered storage uploads of {{ $labels.topic }} are stalled: no closed segment was uploaded for an hour; see `ottla doctor`"}
      - alert: OttlaMetadataBackupOld
        expr: ottla_remote_backup_age_seconds > 900
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "The metadata backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} old: `ottla cluster health` says why"}
      - alert: OttlaCompactedBackupBehind
        expr: ottla_remote_compacted_backup_behind_partitions > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "The backup of {{ $value }} compacted partitions on {{ $labels.instance }} is late or failing: `ottla cluster health` says why"}
      - alert: OttlaObjectStoreLeaseLost
        expr: ottla_remote_lease_held == 0
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} has no lease on the object store and uploads nothing: `ottla cluster health` says why"}
      - alert: OttlaClusterReplaced
        expr: ottla_remote_cluster_replaced == 1
        for: 1m
        labels: {severity: page}
        annotations: {summary: "Another cluster was restored from the object store of {{ $labels.instance }}: move the clients there and stop this one"}
      - alert: OttlaUploadsLate
        expr: max by (topic) (ottla_remote_copy_lag_seconds) > max by (topic) (ottla_remote_copy_max_lag_seconds)
        for: 2m
        labels: {severity: page}
        annotations: {summary: "Records of {{ $labels.topic }} have waited {{ $value | humanizeDuration }} for their upload and would be lost with the disks: see `ottla doctor`, and ottla_remote_copy_blocked_partitions for open transactions"}
      - alert: OttlaTransactionHangs
        expr: kafka_server_replicamanager_partitionswithlatetransactionscount > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "Readers of committed records wait on {{ $labels.instance }}: its log names the transaction, and `kafka-transactions.sh abort` ends it"}
      - alert: OttlaFilesRunOut
        expr: process_open_fds{job="ottla"} / process_max_fds{job="ottla"} > 0.8
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its files open"}
      - alert: OttlaCertificateExpiring
        expr: ottla_certificate_end_seconds - time() < 14 * 86400
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} has expired or will within 14 days: replace the file at ssl.keystore.location"}
      - alert: OttlaClusterAtRisk
        expr: max by (kind) (ottla_cluster_risks{severity="warning", kind=~"one_replica|two_replicas|min_insync_replicas|rack_majority|few_voters|voter_rack_majority|witness_needs_voter|missing_rack|disk_filling|scrub_overdue|lists_only_itself|missing_authorizer|duplicate_node|retention_paused|records_set_aside|task_failing|mirror_paused"}) > 0
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: "The cluster has the risk {{ $labels.kind }}: `ottla cluster health` shows the fix"}
      - alert: OttlaBalancingBlocked
        expr: max(ottla_balance_blocked) > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "Replicas cannot be repaired or moved: `ottla cluster health` says why"}
      - alert: OttlaMoveStalled
        expr: max(ottla_balance_moves_stalled) > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "{{ $value }} reassignments make no progress: `ottla cluster health` says why"}
      - alert: OttlaLongMaintenance
        expr: max by (broker) (ottla_broker_state{state="maintenance"}) > 0
        for: 4h
        labels: {severity: ticket}
        annotations: {summary: "Broker {{ $labels.broker }} is still in maintenance, so balancing waits: end it with `ottla broker resume`"}
      - alert: OttlaMirrorPartitionFailed
        expr: max by (mirror, topic, partition, cause, fix) (ottla_mirror_partition_failed) > 0
        labels: {severity: page}
        annotations: {summary: "Mirror {{ $labels.mirror }} has stopped copying {{ $labels.topic }}-{{ $labels.partition }}: {{ $labels.cause }}; {{ $labels.fix }}"}
      - alert: OttlaMirrorUnhealthy
        expr: max(ottla_cluster_risks{kind=~"mirror_error|mirror_lag_unknown"}) > 0
        for: 5m
        labels: {severity: page}
        annotations: {summary: "A mirror has errors, or its lag is unknown: `ottla mirror status` shows the cause and the fix"}
      - alert: OttlaMirrorNearRetention
        expr: max(ottla_cluster_risks{kind="mirror_near_retention"}) > 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "A mirror's source may soon delete records of {{ $value }} partitions before they are copied: raise its retention, and see `ottla cluster health`"}
      - alert: OttlaMirrorLagging
        expr: max by (mirror) (ottla_mirror_lag_seconds) >= 300
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "Mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind: see `ottla mirror status {{ $labels.mirror }}`"}
      - alert: OttlaTableUnhealthy
        expr: max by (topic) (ottla_iceberg_state{state=~"failing|unknown|starting"}) > 0
        for: 10m
        labels: {severity: page}
        annotations: {summary: "The Iceberg table of {{ $labels.topic }} is failing, or its lag is unknown: `ottla cluster health` shows the cause and the fix"}
      - alert: OttlaTableLagging
        expr: max by (topic) (ottla_iceberg_lag_seconds > 3 * ottla_iceberg_lag_target_seconds) > 300
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "The Iceberg table of {{ $labels.topic }} is {{ $value | humanizeDuration }} behind: see `ottla cluster health`"}
      - alert: OttlaTableNotCatchingUp
        expr: max by (topic) (deriv(ottla_iceberg_lag_records[15m]) >= 0 and on (topic) ottla_iceberg_state{state="catching-up"})
        for: 30m
        labels: {severity: ticket}
        annotations: {summary: "The backlog of the Iceberg table of {{ $labels.topic }} is not shrinking: check the leaders' CPU and the store"}
      - alert: OttlaTableGap
        expr: max(ottla_cluster_risks{kind="table_gap"}) > 0
        labels: {severity: ticket}
        annotations: {summary: "An Iceberg table differs from its topic: `ottla cluster health` shows the offsets"}
