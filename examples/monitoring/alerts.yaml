# Alerts for the metrics of Millstream. `namespace` and `job` name the cluster. Without Kubernetes, `job` is enough.
#
# The nodes decide what is wrong. `millstream cluster health` has the same sentences, and also names the partitions.
groups:
  - name: kafka
    rules:
      - alert: KafkaNodeDown
        # A new pod has a new `instance`, so the job shows that a target is a node: it had nodes within the last day, or
        # the alert fires already. Pods of the Helm chart count even if none has ever started.
        expr: |
          up == 0 and on (namespace, job) (
            last_over_time(kafka_server_replicamanager_partitioncount[1d])
              or ALERTS{alertname="KafkaNodeDown"}
              or up{container="millstream"}
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Start the node again. Its log has the reason if it stopped by itself.
      - alert: KafkaClusterDown
        # Does not use `up`, because a pod that waits for a machine or a volume is no target.
        expr: |
          count by (namespace, job) (last_over_time(kafka_server_replicamanager_partitioncount[1d]))
            unless on (namespace, job) kafka_server_replicamanager_partitioncount
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} answers"
          description: Read the logs of the nodes, or the events of their pods. If you removed the cluster, silence this for a day.
      - alert: KafkaNodeCrashes
        # A node is back within seconds, so KafkaNodeDown does not notice it.
        expr: |
          changes((max by (namespace, job, node) (millstream_unclean_start_timestamp_seconds > 0))[6h:1m]) >= 2
            and changes((max by (namespace, job, node) (millstream_unclean_start_timestamp_seconds > 0))[1h:1m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.job }} crashes repeatedly"
          description: If its log has no reason, look for a memory limit or a failed liveness probe.
      - alert: KafkaNoActiveController
        expr: sum by (namespace, job) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} active controllers instead of 1"
          description: Topics and leaders cannot change. More than half of the controllers must run and reach each other.
      - alert: KafkaPartitionsOffline
        expr: max by (namespace, job, node, problem, advice) (millstream_problems{kind="partitions_offline"})
        for: 1m
        labels: {severity: critical}
        annotations: &finding
          summary: "{{ $labels.job }}: {{ $labels.problem }}"
          description: "{{ $labels.advice }}"
      - alert: KafkaTooFewReplicas
        expr: max by (namespace, job, node, problem, advice) (millstream_problems{kind="partitions_under_min_isr"})
        for: 1m
        labels: {severity: critical}
        annotations: *finding
      - alert: KafkaUnderReplicated
        expr: max by (namespace, job, node, problem, advice) (millstream_problems{kind="partitions_under_replicated"})
        for: 10m
        labels: {severity: warning}
        annotations: *finding
      - alert: KafkaNoSpareController
        expr: max by (namespace, job, node, problem, advice) (millstream_problems{kind="no_spare_controller"})
        for: 10m
        labels: {severity: warning}
        annotations: *finding
      - alert: KafkaConsumerLag
        # Some groups never commit, such as those of the tasks of Iceberg's sink. Their lag says nothing.
        expr: >-
          max by (namespace, job, group)
          (kafka_consumergroup_group_max_lag_seconds unless millstream_group_committed_partitions == 0) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind"
          description: Its consumers are stopped or too slow. Delete the group if nobody uses it any more.
      - alert: KafkaMirrorBehind
        expr: max by (namespace, job, mirror, topic) (kafka_mirror_behind_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The copy of {{ $labels.topic }} is {{ $value | humanizeDuration }} behind its source"
          description: "`millstream mirrors status {{ $labels.mirror }}` has the last error, and the next attempt."
      - alert: KafkaMirrorRecordsAtRisk
        expr: max by (namespace, job, node, problem, advice) (millstream_problems{kind=~"mirror_.*"})
        for: 1m
        labels: {severity: warning}
        annotations: *finding
      - alert: KafkaSiteSilent
        # For sites that are switched off at night, mute this alert outside their opening hours.
        expr: max by (namespace, job, site) (millstream_site_silent) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The site {{ $labels.site }} has stopped reporting"
          description: "Check its power and its link. If it is closed for good: `millstream mirrors remove-site {{ $labels.site }}`"
      - alert: KafkaSiteFails
        # A silent site has its own alert, and its last report is outdated.
        expr: |
          max by (namespace, job, site) (millstream_site_failing_mirrors > 0 or millstream_site_backlog_age_seconds > 3600)
            unless max by (namespace, job, site) (millstream_site_silent) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The site {{ $labels.site }} has a failing mirror, or is more than an hour behind"
          description: "At the centre, `millstream mirrors status {{ $labels.site }}` has its last report."
      - alert: KafkaSlowDisk
        # The quantile is that of the latest commits, so it counts only while there are new ones.
        expr: |
          kafka_log_logflushstats_logflushrateandtimems{quantile="0.99"} > 200
            and on (namespace, job, instance) rate(kafka_log_logflushstats_logflushrateandtimems_count[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} needs {{ $value }} ms for a commit"
          description: Producers wait for it. Look for other programs that use this disk.
      - alert: KafkaDiskNearlyFull
        expr: max by (namespace, job, node, problem, advice) (millstream_problems{kind=~"disk_nearly_full|disk_full"})
        for: 10m
        labels: {severity: warning}
        annotations: *finding
      - alert: KafkaDiskFailed
        expr: |
          max by (namespace, job, node, problem, advice)
            (millstream_problems{kind=~"disk_full|disk_hangs|storage_failed"})
        labels: {severity: critical}
        annotations: *finding
      - alert: KafkaCertificateExpires
        expr: max by (namespace, job, node, problem, advice) (millstream_problems{kind=~"certificate_.*"})
        for: 1m
        labels: {severity: warning}
        annotations: *finding
      - alert: KafkaObjectStoreFails
        expr: max by (namespace, job, node, problem, advice) (millstream_problems{kind=~"remote_.*_fail"})
        for: 2m
        labels: {severity: warning}
        annotations: *finding
      - alert: KafkaOtherProblem
        # Everything without a rule of its own, also what later versions find.
        expr: |
          max by (namespace, job, node, problem, advice)
            (millstream_problems{kind!~"partitions_.*|no_spare_controller|disk_(.*full|hangs)|storage_failed|certificate_.*|mirror_.*|remote_.*_fail"})
        for: 10m
        labels: {severity: warning}
        annotations: *finding
