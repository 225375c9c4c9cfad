# Run with `promtool test rules tests/alerts.yaml`. Samples are a minute apart.
# Series that move from instance a to b have a leader change, with a gap between the leaders.
rule_files: [../deploy/chart/files/alerts.yaml]
tests:
  - name: TidewaterCoordinatorsAbsent fires
    interval: 1m
    input_series:
      - {series: 'tidewater_raft_term{instance="a"}', values: 1 stale}
    alert_rule_test:
      - alertname: TidewaterCoordinatorsAbsent
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No coordinator reports metrics.
              description: All replicas are down, or Prometheus cannot reach them.
              runbook: docs/tasks/troubleshooting.md#tidewatercoordinatorsabsent
  - name: TidewaterCoordinatorsAbsent stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_raft_term{instance="a"}', values: 1 stale}
      - {series: 'tidewater_raft_term{instance="b"}', values: 1+0x70}
    alert_rule_test:
      - {alertname: TidewaterCoordinatorsAbsent, eval_time: 6m, exp_alerts: []}

  - name: TidewaterNoLeader fires
    interval: 1m
    input_series:
      - {series: 'tidewater_raft_leader_id{instance="a"}', values: 0+0x70}
      - {series: 'tidewater_raft_leader_id{instance="b"}', values: 0+0x70}
    alert_rule_test:
      - alertname: TidewaterNoLeader
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The coordinators have no quorum.
              description: No replica knows a leader. Nothing can be submitted or placed.
              runbook: docs/tasks/troubleshooting.md#tidewaternoleader
  - name: TidewaterNoLeader stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_raft_leader_id{instance="a"}', values: 0+0x70}
      - {series: 'tidewater_raft_leader_id{instance="b"}', values: 1 0 2+0x70}
    alert_rule_test:
      - {alertname: TidewaterNoLeader, eval_time: 3m, exp_alerts: []}

  - name: TidewaterReplicaUnreachable fires
    interval: 1m
    input_series:
      - {series: 'tidewater_raft_replicas{instance="a"}', values: 3+0x70}
      - {series: 'tidewater_raft_reachable_replicas{instance="a"}', values: 2+0x70}
    alert_rule_test:
      - alertname: TidewaterReplicaUnreachable
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A coordinator replica is down or cut off.
              description: One more failure may cost the quorum.
              runbook: docs/tasks/troubleshooting.md#tidewaterreplicaunreachable
  - name: TidewaterReplicaUnreachable stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_raft_replicas{instance="a"}', values: 3+0x70}
      - {series: 'tidewater_raft_reachable_replicas{instance="a"}', values: 2+0x4 3+0x70}
      - {series: 'tidewater_raft_replicas{instance="b"}', values: 1+0x70}
      - {series: 'tidewater_raft_reachable_replicas{instance="b"}', values: 1+0x70}
    alert_rule_test:
      - {alertname: TidewaterReplicaUnreachable, eval_time: 11m, exp_alerts: []}

  - name: TidewaterReplicaLagging fires
    interval: 1m
    input_series:
      - {series: 'tidewater_raft_applied_index{instance="a"}', values: 5+0x70}
      - {series: 'tidewater_raft_committed_index{instance="b"}', values: 10+5000x70}
    alert_rule_test:
      - alertname: TidewaterReplicaLagging
        eval_time: 16m
        exp_alerts:
          - exp_labels: {instance: a, severity: warning}
            exp_annotations:
              summary: A coordinator replica is falling behind.
              description: a has not applied what was committed five minutes ago.
              runbook: docs/tasks/troubleshooting.md#tidewaterreplicalagging
  - name: TidewaterReplicaLagging stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_raft_applied_index{instance="a"}', values: 0+5000x70}
      - {series: 'tidewater_raft_committed_index{instance="b"}', values: 5000+5000x70}
    alert_rule_test:
      - {alertname: TidewaterReplicaLagging, eval_time: 16m, exp_alerts: []}

  - name: TidewaterLeaderFlapping fires
    interval: 1m
    input_series:
      - {series: 'tidewater_raft_term{instance="a"}', values: 1+1x70}
    alert_rule_test:
      - alertname: TidewaterLeaderFlapping
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The coordinators keep electing leaders.
              description: There were more than five elections in 30 minutes.
              runbook: docs/tasks/troubleshooting.md#tidewaterleaderflapping
  - name: TidewaterLeaderFlapping stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_raft_term{instance="a"}', values: 1 2 3 4+0x70}
    alert_rule_test:
      - {alertname: TidewaterLeaderFlapping, eval_time: 8m, exp_alerts: []}

  - name: TidewaterApiErrors fires
    interval: 1m
    input_series:
      - {series: 'tidewater_http_requests_total{instance="a", code="503"}', values: 0+10x70}
      - {series: 'tidewater_http_requests_total{instance="a", code="200"}', values: 0+90x70}
      - {series: 'tidewater_http_requests_total{instance="a", code="200", route="/healthz"}', values: 0+200x70}
      - {series: 'tidewater_http_requests_total{instance="a", code="200", route="/readyz"}', values: 0+200x70}
      - {series: 'tidewater_http_requests_total{instance="a", code="200", route="/metrics"}', values: 0+200x70}
    alert_rule_test:
      - alertname: TidewaterApiErrors
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The API fails requests.
              description: More than 5% of all requests end with a server error.
              runbook: docs/tasks/troubleshooting.md#tidewaterapierrors
  - name: TidewaterApiErrors stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_http_requests_total{instance="a", code="503"}', values: 0+1x70}
      - {series: 'tidewater_http_requests_total{instance="a", code="404"}', values: 0+90x70}
    alert_rule_test:
      - {alertname: TidewaterApiErrors, eval_time: 11m, exp_alerts: []}

  - name: TidewaterClockSkew fires
    interval: 1m
    input_series:
      - {series: 'tidewater_clock_ahead_seconds{instance="a"}', values: -30+0x70}
    alert_rule_test:
      - alertname: TidewaterClockSkew
        eval_time: 11m
        exp_alerts:
          - exp_labels: {instance: a, severity: warning}
            exp_annotations:
              summary: A coordinator's clock is wrong.
              description: The clock of a is off by more than 10 seconds.
              runbook: docs/tasks/troubleshooting.md#tidewaterclockskew
  - name: TidewaterClockSkew stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_clock_ahead_seconds{instance="a"}', values: 2+0x70}
    alert_rule_test:
      - {alertname: TidewaterClockSkew, eval_time: 11m, exp_alerts: []}

  - name: TidewaterCertificateExpiring fires
    interval: 1m
    input_series:
      - {series: 'tidewater_certificate_remaining_seconds{instance="a", identity="east"}', values: 86400+0x70}
    alert_rule_test:
      - alertname: TidewaterCertificateExpiring
        eval_time: 16m
        exp_alerts:
          - exp_labels: {identity: east, severity: warning}
            exp_annotations:
              summary: A certificate was not renewed.
              description: The certificate of east has less than 14 days left.
              runbook: docs/tasks/troubleshooting.md#tidewatercertificateexpiring
  - name: TidewaterCertificateExpiring stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_certificate_remaining_seconds{instance="a", identity="east"}', values: 86400+0x70}
      - {series: 'tidewater_certificate_remaining_seconds{instance="b", identity="east"}', values: 7000000+0x70}
    alert_rule_test:
      - {alertname: TidewaterCertificateExpiring, eval_time: 16m, exp_alerts: []}

  - name: TidewaterUpkeepNeeded fires
    interval: 1m
    input_series:
      - {series: 'tidewater_warning{instance="a", topic="disk"}', values: 1+0x70}
    alert_rule_test:
      - alertname: TidewaterUpkeepNeeded
        eval_time: 16m
        exp_alerts:
          - exp_labels: {instance: a, topic: disk, severity: warning}
            exp_annotations:
              summary: Something will soon expire or be full.
              description: a has a warning about disk.
              runbook: docs/tasks/troubleshooting.md#tidewaterupkeepneeded
  - name: TidewaterUpkeepNeeded stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_warning{instance="a", topic="disk"}', values: 1+0x5 stale}
    alert_rule_test:
      - {alertname: TidewaterUpkeepNeeded, eval_time: 16m, exp_alerts: []}

  - name: TidewaterClusterLost fires
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_phase{instance="a", phase="Lost", cluster="hub", member_cluster="east"}', values: 1 1 stale}
      - {series: 'tidewater_cluster_phase{instance="b", phase="Lost", cluster="hub", member_cluster="east"}', values: _ _ _ 1+0x70}
    alert_rule_test:
      - alertname: TidewaterClusterLost
        eval_time: 6m
        exp_alerts:
          - exp_labels: {member_cluster: east, cluster: hub, severity: critical}
            exp_annotations:
              summary: A cluster is lost.
              description: The agent of east does not reach the leader. Its jobs may still run.
              runbook: docs/tasks/troubleshooting.md#tidewaterclusterlost
  - name: TidewaterClusterLost stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_phase{instance="a", phase="Lost", member_cluster="east"}', values: 1 1 stale}
      - {series: 'tidewater_cluster_phase{instance="b", phase="Lost", member_cluster="east"}', values: 0+0x70}
    alert_rule_test:
      - {alertname: TidewaterClusterLost, eval_time: 6m, exp_alerts: []}

  - name: TidewaterAgentDiskFull fires
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_agent_disk_full{instance="a", member_cluster="east"}', values: 1 1 stale}
      - {series: 'tidewater_cluster_agent_disk_full{instance="b", member_cluster="east"}', values: _ _ _ 1+0x70}
    alert_rule_test:
      - alertname: TidewaterAgentDiskFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: {member_cluster: east, severity: warning}
            exp_annotations:
              summary: An agent's disk is full or nearly full.
              description: Logs in east lose lines, and jobs that run as processes may not start.
              runbook: docs/tasks/troubleshooting.md#tidewateragentdiskfull
  - name: TidewaterAgentDiskFull stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_agent_disk_full{instance="a", member_cluster="east"}', values: 1 1 0+0x70}
    alert_rule_test:
      - {alertname: TidewaterAgentDiskFull, eval_time: 6m, exp_alerts: []}

  - name: TidewaterClusterStale fires
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_phase{instance="a", phase="Stale", member_cluster="east"}', values: 1 1 stale}
      - {series: 'tidewater_cluster_phase{instance="b", phase="Stale", member_cluster="east"}', values: _ _ _ 1+0x70}
    alert_rule_test:
      - alertname: TidewaterClusterStale
        eval_time: 11m
        exp_alerts:
          - exp_labels: {member_cluster: east, severity: warning}
            exp_annotations:
              summary: A cluster reports no capacity.
              description: Nothing is placed in east, because its capacity data is too old.
              runbook: docs/tasks/troubleshooting.md#tidewaterclusterstale
  - name: TidewaterClusterStale stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_phase{instance="a", phase="Stale", member_cluster="east"}', values: 0+0x70}
      - {series: 'tidewater_cluster_phase{instance="a", phase="Cordoned", member_cluster="east"}', values: 1+0x70}
    alert_rule_test:
      - {alertname: TidewaterClusterStale, eval_time: 11m, exp_alerts: []}

  - name: TidewaterNodesUnhealthy fires
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_nodes{instance="a", state="unhealthy", member_cluster="east"}', values: 2 2 stale}
      - {series: 'tidewater_cluster_nodes{instance="b", state="unhealthy", member_cluster="east"}', values: _ _ _ 2+0x70}
    alert_rule_test:
      - alertname: TidewaterNodesUnhealthy
        eval_time: 31m
        exp_alerts:
          - exp_labels: {member_cluster: east, severity: warning}
            exp_annotations:
              summary: Nodes are unhealthy.
              description: east has nodes that are not ready or have faulty GPUs.
              runbook: docs/tasks/troubleshooting.md#tidewaternodesunhealthy
  - name: TidewaterNodesUnhealthy stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_nodes{instance="a", state="unhealthy", member_cluster="east"}', values: 1+0x9 0+0x70}
      - {series: 'tidewater_cluster_nodes{instance="a", state="cordoned", member_cluster="east"}', values: 1+0x70}
    alert_rule_test:
      - {alertname: TidewaterNodesUnhealthy, eval_time: 31m, exp_alerts: []}

  - name: TidewaterNodesQuarantined fires
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_nodes{instance="a", state="quarantined", member_cluster="east"}', values: 1 1 stale}
      - {series: 'tidewater_cluster_nodes{instance="b", state="quarantined", member_cluster="east"}', values: _ _ _ 1+0x70}
    alert_rule_test:
      - alertname: TidewaterNodesQuarantined
        eval_time: 16m
        exp_alerts:
          - exp_labels: {member_cluster: east, severity: warning}
            exp_annotations:
              summary: Nodes keep failing jobs.
              description: east has had quarantined nodes for 15 minutes.
              runbook: docs/tasks/troubleshooting.md#tidewaternodesquarantined
  - name: TidewaterNodesQuarantined stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_nodes{instance="a", state="quarantined", member_cluster="east"}', values: 1+0x9 0+0x70}
    alert_rule_test:
      - {alertname: TidewaterNodesQuarantined, eval_time: 16m, exp_alerts: []}

  - name: TidewaterInfrastructureFailures fires
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_failures_total{instance="a", class="infrastructure", member_cluster="east"}', values: 0+3x70}
      - {series: 'tidewater_cluster_wait_seconds_count{instance="a", member_cluster="east"}', values: 0+5x70}
    alert_rule_test:
      - alertname: TidewaterInfrastructureFailures
        eval_time: 10m
        exp_alerts:
          - exp_labels: {member_cluster: east, severity: warning}
            exp_annotations:
              summary: A cluster fails many jobs.
              description: The infrastructure of east fails more than one attempt for every ten placed.
              runbook: docs/tasks/troubleshooting.md#tidewaterinfrastructurefailures
  - name: TidewaterInfrastructureFailures stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_cluster_failures_total{instance="a", class="infrastructure", member_cluster="east"}', values: 0+3x70}
      - {series: 'tidewater_cluster_failures_total{instance="a", class="user", member_cluster="east"}', values: 0+50x70}
      - {series: 'tidewater_cluster_wait_seconds_count{instance="a", member_cluster="east"}', values: 0+100x70}
    alert_rule_test:
      - {alertname: TidewaterInfrastructureFailures, eval_time: 10m, exp_alerts: []}

  - name: TidewaterOwedCapacityMissing fires below the reservation
    interval: 1m
    input_series:
      - {series: 'tidewater_pool_owed_gpus{instance="a", pool="ml"}', values: 8 8 stale}
      - {series: 'tidewater_pool_owed_gpus{instance="b", pool="ml"}', values: _ _ _ 8+0x70}
      - {series: 'tidewater_pool_allocated_gpus{instance="a", pool="ml"}', values: 0 0 stale}
      - {series: 'tidewater_pool_allocated_gpus{instance="b", pool="ml"}', values: _ _ _ 0+0x70}
      - {series: 'tidewater_pool_reserved_gpus{instance="a", pool="ml"}', values: 8 8 stale}
      - {series: 'tidewater_pool_reserved_gpus{instance="b", pool="ml"}', values: _ _ _ 8+0x70}
      - {series: 'tidewater_pool_allocated_gpus{instance="a", pool="web"}', values: 8 8 stale}
      - {series: 'tidewater_pool_allocated_gpus{instance="b", pool="web"}', values: _ _ _ 8+0x70}
      - {series: 'tidewater_pool_entitled_gpus{instance="a", pool="web"}', values: 8 8 stale}
      - {series: 'tidewater_pool_entitled_gpus{instance="b", pool="web"}', values: _ _ _ 8+0x70}
    alert_rule_test:
      - alertname: TidewaterOwedCapacityMissing
        eval_time: 31m
        exp_alerts:
          - exp_labels: {pool: ml, severity: warning}
            exp_annotations:
              summary: A pool does not get the GPUs that it is owed.
              description: Jobs within the entitlement of ml have lacked GPUs for 30 minutes.
              runbook: docs/tasks/troubleshooting.md#tidewaterowedcapacitymissing
  - name: TidewaterOwedCapacityMissing fires while another pool borrows
    interval: 1m
    input_series:
      - {series: 'tidewater_pool_owed_gpus{instance="a", pool="ml"}', values: 8 8 stale}
      - {series: 'tidewater_pool_owed_gpus{instance="b", pool="ml"}', values: _ _ _ 8+0x70}
      - {series: 'tidewater_pool_allocated_gpus{instance="a", pool="ml"}', values: 0 0 stale}
      - {series: 'tidewater_pool_allocated_gpus{instance="b", pool="ml"}', values: _ _ _ 0+0x70}
      - {series: 'tidewater_pool_reserved_gpus{instance="a", pool="ml"}', values: 0 0 stale}
      - {series: 'tidewater_pool_reserved_gpus{instance="b", pool="ml"}', values: _ _ _ 0+0x70}
      - {series: 'tidewater_pool_allocated_gpus{instance="a", pool="web"}', values: 16 16 stale}
      - {series: 'tidewater_pool_allocated_gpus{instance="b", pool="web"}', values: _ _ _ 16+0x70}
      - {series: 'tidewater_pool_entitled_gpus{instance="a", pool="web"}', values: 8 8 stale}
      - {series: 'tidewater_pool_entitled_gpus{instance="b", pool="web"}', values: _ _ _ 8+0x70}
    alert_rule_test:
      - alertname: TidewaterOwedCapacityMissing
        eval_time: 31m
        exp_alerts:
          - exp_labels: {pool: ml, severity: warning}
            exp_annotations:
              summary: A pool does not get the GPUs that it is owed.
              description: Jobs within the entitlement of ml have lacked GPUs for 30 minutes.
              runbook: docs/tasks/troubleshooting.md#tidewaterowedcapacitymissing
  - name: TidewaterOwedCapacityMissing stays quiet in a fragmented fleet
    interval: 1m
    input_series:
      - {series: 'tidewater_pool_owed_gpus{instance="a", pool="ml"}', values: 8 8 stale}
      - {series: 'tidewater_pool_owed_gpus{instance="b", pool="ml"}', values: _ _ _ 8+0x70}
      - {series: 'tidewater_pool_allocated_gpus{instance="a", pool="ml"}', values: 8 8 stale}
      - {series: 'tidewater_pool_allocated_gpus{instance="b", pool="ml"}', values: _ _ _ 8+0x70}
      - {series: 'tidewater_pool_reserved_gpus{instance="a", pool="ml"}', values: 8 8 stale}
      - {series: 'tidewater_pool_reserved_gpus{instance="b", pool="ml"}', values: _ _ _ 8+0x70}
      - {series: 'tidewater_pool_allocated_gpus{instance="a", pool="web"}', values: 8 8 stale}
      - {series: 'tidewater_pool_allocated_gpus{instance="b", pool="web"}', values: _ _ _ 8+0x70}
      - {series: 'tidewater_pool_entitled_gpus{instance="a", pool="web"}', values: 8 8 stale}
      - {series: 'tidewater_pool_entitled_gpus{instance="b", pool="web"}', values: _ _ _ 8+0x70}
    alert_rule_test:
      - {alertname: TidewaterOwedCapacityMissing, eval_time: 31m, exp_alerts: []}
  - name: TidewaterOwedCapacityMissing stays quiet if nothing is owed
    interval: 1m
    input_series:
      - {series: 'tidewater_pool_owed_gpus{instance="a", pool="ml"}', values: 0 0 stale}
      - {series: 'tidewater_pool_owed_gpus{instance="b", pool="ml"}', values: _ _ _ 0+0x70}
      - {series: 'tidewater_pool_allocated_gpus{instance="a", pool="ml"}', values: 0 0 stale}
      - {series: 'tidewater_pool_allocated_gpus{instance="b", pool="ml"}', values: _ _ _ 0+0x70}
      - {series: 'tidewater_pool_reserved_gpus{instance="a", pool="ml"}', values: 8 8 stale}
      - {series: 'tidewater_pool_reserved_gpus{instance="b", pool="ml"}', values: _ _ _ 8+0x70}
      - {series: 'tidewater_pool_allocated_gpus{instance="a", pool="web"}', values: 16 16 stale}
      - {series: 'tidewater_pool_allocated_gpus{instance="b", pool="web"}', values: _ _ _ 16+0x70}
      - {series: 'tidewater_pool_entitled_gpus{instance="a", pool="web"}', values: 8 8 stale}
      - {series: 'tidewater_pool_entitled_gpus{instance="b", pool="web"}', values: _ _ _ 8+0x70}
    alert_rule_test:
      - {alertname: TidewaterOwedCapacityMissing, eval_time: 31m, exp_alerts: []}

  - name: TidewaterWorkloadsUnplaceable fires
    interval: 1m
    input_series:
      - {series: 'tidewater_pool_oldest_wait_seconds{instance="a", reason="unplaceable", pool="ml"}', values: 4000 4000 stale}
      - {series: 'tidewater_pool_oldest_wait_seconds{instance="b", reason="unplaceable", pool="ml"}', values: _ _ _ 4000+0x70}
    alert_rule_test:
      - alertname: TidewaterWorkloadsUnplaceable
        eval_time: 6m
        exp_alerts:
          - exp_labels: {pool: ml, severity: info}
            exp_annotations:
              summary: Jobs wait that no cluster can run.
              description: A job of ml has waited for over an hour, and fits no cluster.
              runbook: docs/tasks/troubleshooting.md#tidewaterworkloadsunplaceable
  - name: TidewaterWorkloadsUnplaceable stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_pool_oldest_wait_seconds{instance="a", reason="unplaceable", pool="ml"}', values: 600+0x70}
      - {series: 'tidewater_pool_oldest_wait_seconds{instance="a", reason="entitlement", pool="ml"}', values: 9000+0x70}
    alert_rule_test:
      - {alertname: TidewaterWorkloadsUnplaceable, eval_time: 6m, exp_alerts: []}

  - name: TidewaterGpusIdle fires
    interval: 1m
    input_series:
      - {series: 'tidewater_pool_idle_gpus{instance="a", pool="ml"}', values: 6 6 stale}
      - {series: 'tidewater_pool_idle_gpus{instance="b", pool="ml"}', values: _ _ _ 6+0x70}
      - {series: 'tidewater_pool_allocated_gpus{instance="a", pool="ml"}', values: 8 8 stale}
      - {series: 'tidewater_pool_allocated_gpus{instance="b", pool="ml"}', values: _ _ _ 8+0x70}
    alert_rule_test:
      - alertname: TidewaterGpusIdle
        eval_time: 61m
        exp_alerts:
          - exp_labels: {pool: ml, severity: info}
            exp_annotations:
              summary: A pool holds GPUs that it does not use.
              description: Most GPUs of ml have been idle for an hour.
              runbook: docs/tasks/troubleshooting.md#tidewatergpusidle
  - name: TidewaterGpusIdle stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_pool_idle_gpus{instance="a", pool="ml"}', values: 2+0x70}
      - {series: 'tidewater_pool_allocated_gpus{instance="a", pool="ml"}', values: 8+0x70}
    alert_rule_test:
      - {alertname: TidewaterGpusIdle, eval_time: 61m, exp_alerts: []}

  - name: TidewaterAgentDown fires
    interval: 1m
    input_series:
      - {series: 'up{instance="a", job="tidewater-agent"}', values: 0+0x70}
    alert_rule_test:
      - alertname: TidewaterAgentDown
        eval_time: 11m
        exp_alerts:
          - exp_labels: {instance: a, job: tidewater-agent, severity: warning}
            exp_annotations:
              summary: An agent does not answer.
              description: Prometheus cannot scrape the agent a.
              runbook: docs/tasks/troubleshooting.md#tidewateragentdown
  - name: TidewaterAgentDown stays quiet
    interval: 1m
    input_series:
      - {series: 'up{instance="a", job="tidewater-agent"}', values: 1+0x70}
      - {series: 'up{instance="a", job="other"}', values: 0+0x70}
    alert_rule_test:
      - {alertname: TidewaterAgentDown, eval_time: 11m, exp_alerts: []}

  - name: TidewaterNoActiveAgent fires
    interval: 1m
    input_series:
      - {series: 'tidewater_agent_info{instance="a", member_cluster="east"}', values: 1+0x70}
      - {series: 'tidewater_agent_info{instance="b", member_cluster="east"}', values: 1+0x70}
      - {series: 'tidewater_agent_active{instance="a"}', values: 0+0x70}
      - {series: 'tidewater_agent_active{instance="b"}', values: 0+0x70}
    alert_rule_test:
      - alertname: TidewaterNoActiveAgent
        eval_time: 6m
        exp_alerts:
          - exp_labels: {member_cluster: east, severity: critical}
            exp_annotations:
              summary: No agent acts for a cluster.
              description: No agent of east holds the Lease.
              runbook: docs/tasks/troubleshooting.md#tidewaternoactiveagent
  - name: TidewaterNoActiveAgent stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_agent_info{instance="a", member_cluster="east"}', values: 1+0x70}
      - {series: 'tidewater_agent_info{instance="b", member_cluster="east"}', values: 1+0x70}
      - {series: 'tidewater_agent_active{instance="a"}', values: 0+0x70}
      - {series: 'tidewater_agent_active{instance="b"}', values: 1+0x70}
    alert_rule_test:
      - {alertname: TidewaterNoActiveAgent, eval_time: 6m, exp_alerts: []}

  - name: TidewaterAgentDisconnected fires
    interval: 1m
    input_series:
      - {series: 'tidewater_agent_coordinator_connected{instance="a", replica="2"}', values: 0+0x70}
      - {series: 'tidewater_agent_coordinator_connected{instance="a", replica="1"}', values: 1+0x70}
    alert_rule_test:
      - alertname: TidewaterAgentDisconnected
        eval_time: 11m
        exp_alerts:
          - exp_labels: {instance: a, replica: 2, severity: warning}
            exp_annotations:
              summary: An agent does not reach a coordinator.
              description: a has no connection to replica 2.
              runbook: docs/tasks/troubleshooting.md#tidewateragentdisconnected
  - name: TidewaterAgentDisconnected stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_agent_coordinator_connected{instance="a", replica="2"}', values: 0+0x3 1+0x70}
    alert_rule_test:
      - {alertname: TidewaterAgentDisconnected, eval_time: 11m, exp_alerts: []}

  - name: TidewaterAgentStalled fires
    interval: 1m
    input_series:
      - {series: 'tidewater_agent_loop_stall_seconds{instance="a"}', values: 0 0 90 0+0x70}
    alert_rule_test:
      - alertname: TidewaterAgentStalled
        eval_time: 8m
        exp_alerts:
          - exp_labels: {instance: a, severity: warning}
            exp_annotations:
              summary: An agent's main loop has stalled.
              description: a made no progress for over a minute.
              runbook: docs/tasks/troubleshooting.md#tidewateragentstalled
  - name: TidewaterAgentStalled stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_agent_loop_stall_seconds{instance="a"}', values: 3+0x70}
    alert_rule_test:
      - {alertname: TidewaterAgentStalled, eval_time: 8m, exp_alerts: []}

  - name: TidewaterAgentCertificateExpiring fires
    interval: 1m
    input_series:
      - {series: 'tidewater_agent_certificate_expiry_timestamp_seconds{instance="a"}', values: 86400+0x70}
      - {series: 'tidewater_agent_active{instance="a"}', values: 1+0x70}
    alert_rule_test:
      - alertname: TidewaterAgentCertificateExpiring
        eval_time: 16m
        exp_alerts:
          - exp_labels: {instance: a, severity: warning}
            exp_annotations:
              summary: An agent's certificate was not renewed.
              description: The certificate of a has less than 14 days left.
              runbook: docs/tasks/troubleshooting.md#tidewateragentcertificateexpiring
  - name: TidewaterAgentCertificateExpiring stays quiet
    interval: 1m
    input_series:
      - {series: 'tidewater_agent_certificate_expiry_timestamp_seconds{instance="a"}', values: 7000000+0x70}
      - {series: 'tidewater_agent_active{instance="a"}', values: 1+0x70}
    alert_rule_test:
      - {alertname: TidewaterAgentCertificateExpiring, eval_time: 16m, exp_alerts: []}
