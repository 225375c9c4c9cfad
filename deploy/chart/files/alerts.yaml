# Prometheus alert rules. Their tests are in tests/alerts.yaml.
#
# `cluster` and `namespace` are labels that Prometheus may attach, and keep federations apart.
# Tidewater's own clusters are in `member_cluster`.
groups:
  - name: tidewater-coordinators
    rules:
      - alert: TidewaterCoordinatorsAbsent
        expr: absent(tidewater_raft_term)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No coordinator reports metrics.
          description: All replicas are down, or Prometheus cannot reach them.
          runbook: docs/tasks/troubleshooting.md#tidewatercoordinatorsabsent

      - alert: TidewaterNoLeader
        expr: max by (cluster, namespace) (tidewater_raft_leader_id) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The coordinators have no quorum.
          description: No replica knows a leader. Nothing can be submitted or placed.
          runbook: docs/tasks/troubleshooting.md#tidewaternoleader

      - alert: TidewaterReplicaUnreachable
        expr: max by (cluster, namespace) (tidewater_raft_replicas - tidewater_raft_reachable_replicas) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A coordinator replica is down or cut off.
          description: One more failure may cost the quorum.
          runbook: docs/tasks/troubleshooting.md#tidewaterreplicaunreachable

      - alert: TidewaterReplicaLagging
        expr: |
          tidewater_raft_applied_index
            < on (cluster, namespace) group_left
          max by (cluster, namespace) (tidewater_raft_committed_index offset 5m)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A coordinator replica is falling behind.
          description: "{{ $labels.instance }} has not applied what was committed five minutes ago."
          runbook: docs/tasks/troubleshooting.md#tidewaterreplicalagging

      - alert: TidewaterLeaderFlapping
        expr: max by (cluster, namespace) (changes(tidewater_raft_term[30m])) > 5
        labels:
          severity: warning
        annotations:
          summary: The coordinators keep electing leaders.
          description: There were more than five elections in 30 minutes.
          runbook: docs/tasks/troubleshooting.md#tidewaterleaderflapping

      # A load balancer's health checks may far outnumber the requests of users.
      - alert: TidewaterApiErrors
        expr: |
          sum by (cluster, namespace) (rate(tidewater_http_requests_total{code=~"5..", route!~"/healthz|/readyz|/metrics"}[5m]))
            / sum by (cluster, namespace) (rate(tidewater_http_requests_total{route!~"/healthz|/readyz|/metrics"}[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The API fails requests.
          description: More than 5% of all requests end with a server error.
          runbook: docs/tasks/troubleshooting.md#tidewaterapierrors

      - alert: TidewaterClockSkew
        expr: abs(tidewater_clock_ahead_seconds) > 10
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A coordinator's clock is wrong.
          description: The clock of {{ $labels.instance }} is off by more than 10 seconds.
          runbook: docs/tasks/troubleshooting.md#tidewaterclockskew

      # A replica may remember an older certificate of an agent, so the latest counts.
      - alert: TidewaterCertificateExpiring
        expr: max by (cluster, namespace, identity) (tidewater_certificate_remaining_seconds) < 14 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A certificate was not renewed.
          description: The certificate of {{ $labels.identity }} has less than 14 days left.
          runbook: docs/tasks/troubleshooting.md#tidewatercertificateexpiring

      - alert: TidewaterUpkeepNeeded
        expr: tidewater_warning == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Something will soon expire or be full.
          description: "{{ $labels.instance }} has a warning about {{ $labels.topic }}."
          runbook: docs/tasks/troubleshooting.md#tidewaterupkeepneeded

  # Only the leader has these gauges. `last_over_time` and `max` keep an alert going while it changes.
  - name: tidewater-fleet
    rules:
      - alert: TidewaterClusterLost
        expr: |
          max by (cluster, namespace, member_cluster) (last_over_time(tidewater_cluster_phase{phase="Lost"}[2m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A cluster is lost.
          description: The agent of {{ $labels.member_cluster }} does not reach the leader. Its jobs may still run.
          runbook: docs/tasks/troubleshooting.md#tidewaterclusterlost

      - alert: TidewaterClusterStale
        expr: |
          max by (cluster, namespace, member_cluster) (last_over_time(tidewater_cluster_phase{phase="Stale"}[2m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A cluster reports no capacity.
          description: Nothing is placed in {{ $labels.member_cluster }}, because its capacity data is too old.
          runbook: docs/tasks/troubleshooting.md#tidewaterclusterstale

      - alert: TidewaterAgentDiskFull
        expr: |
          max by (cluster, namespace, member_cluster) (last_over_time(tidewater_cluster_agent_disk_full[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: An agent's disk is full or nearly full.
          description: Logs in {{ $labels.member_cluster }} lose lines, and jobs that run as processes may not start.
          runbook: docs/tasks/troubleshooting.md#tidewateragentdiskfull

      - alert: TidewaterNodesUnhealthy
        expr: |
          max by (cluster, namespace, member_cluster) (last_over_time(tidewater_cluster_nodes{state="unhealthy"}[2m])) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Nodes are unhealthy.
          description: "{{ $labels.member_cluster }} has nodes that are not ready or have faulty GPUs."
          runbook: docs/tasks/troubleshooting.md#tidewaternodesunhealthy

      - alert: TidewaterNodesQuarantined
        expr: |
          max by (cluster, namespace, member_cluster) (last_over_time(tidewater_cluster_nodes{state="quarantined"}[2m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Nodes keep failing jobs.
          description: "{{ $labels.member_cluster }} has had quarantined nodes for 15 minutes."
          runbook: docs/tasks/troubleshooting.md#tidewaternodesquarantined

      - alert: TidewaterInfrastructureFailures
        expr: |
          sum by (cluster, namespace, member_cluster) (increase(tidewater_cluster_failures_total{class="infrastructure"}[30m])) > 5
            > 0.1 * sum by (cluster, namespace, member_cluster) (increase(tidewater_cluster_wait_seconds_count[30m]))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A cluster fails many jobs.
          description: The infrastructure of {{ $labels.member_cluster }} fails more than one attempt for every ten placed.
          runbook: docs/tasks/troubleshooting.md#tidewaterinfrastructurefailures

      # Only if the pool is below its reservation, or another borrows. Otherwise the fleet is just fragmented.
      - alert: TidewaterOwedCapacityMissing
        expr: |
          max by (cluster, namespace, pool) (last_over_time(tidewater_pool_owed_gpus[2m])) > 0
          and on (cluster, namespace, pool) (
            last_over_time(tidewater_pool_allocated_gpus[2m]) < last_over_time(tidewater_pool_reserved_gpus[2m])
            or (
              last_over_time(tidewater_pool_allocated_gpus[2m])
              and on (cluster, namespace)
              last_over_time(tidewater_pool_allocated_gpus[2m]) > last_over_time(tidewater_pool_entitled_gpus[2m])
            )
          )
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: A pool does not get the GPUs that it is owed.
          description: Jobs within the entitlement of {{ $labels.pool }} have lacked GPUs for 30 minutes.
          runbook: docs/tasks/troubleshooting.md#tidewaterowedcapacitymissing

      - alert: TidewaterWorkloadsUnplaceable
        expr: |
          max by (cluster, namespace, pool) (last_over_time(tidewater_pool_oldest_wait_seconds{reason="unplaceable"}[2m])) > 3600
        for: 5m
        labels:
          severity: info
        annotations:
          summary: Jobs wait that no cluster can run.
          description: A job of {{ $labels.pool }} has waited for over an hour, and fits no cluster.
          runbook: docs/tasks/troubleshooting.md#tidewaterworkloadsunplaceable

      - alert: TidewaterGpusIdle
        expr: |
          max by (cluster, namespace, pool) (last_over_time(tidewater_pool_idle_gpus[2m])) >= 1
            > 0.5 * max by (cluster, namespace, pool) (last_over_time(tidewater_pool_allocated_gpus[2m]))
        for: 60m
        labels:
          severity: info
        annotations:
          summary: A pool holds GPUs that it does not use.
          description: Most GPUs of {{ $labels.pool }} have been idle for an hour.
          runbook: docs/tasks/troubleshooting.md#tidewatergpusidle

  - name: tidewater-agents
    rules:
      - alert: TidewaterAgentDown
        expr: up{job="tidewater-agent"} == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: An agent does not answer.
          description: Prometheus cannot scrape the agent {{ $labels.instance }}.
          runbook: docs/tasks/troubleshooting.md#tidewateragentdown

      - alert: TidewaterNoActiveAgent
        expr: |
          max by (cluster, namespace, member_cluster) (
            tidewater_agent_info * ignoring (member_cluster, version) group_left tidewater_agent_active
          ) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No agent acts for a cluster.
          description: No agent of {{ $labels.member_cluster }} holds the Lease.
          runbook: docs/tasks/troubleshooting.md#tidewaternoactiveagent

      - alert: TidewaterAgentDisconnected
        expr: tidewater_agent_coordinator_connected == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: An agent does not reach a coordinator.
          description: "{{ $labels.instance }} has no connection to replica {{ $labels.replica }}."
          runbook: docs/tasks/troubleshooting.md#tidewateragentdisconnected

      # The liveness probe ends a stall after two minutes, so this looks back.
      - alert: TidewaterAgentStalled
        expr: max_over_time(tidewater_agent_loop_stall_seconds[10m]) > 60
        labels:
          severity: warning
        annotations:
          summary: An agent's main loop has stalled.
          description: "{{ $labels.instance }} made no progress for over a minute."
          runbook: docs/tasks/troubleshooting.md#tidewateragentstalled

      - alert: TidewaterAgentCertificateExpiring
        expr: |
          tidewater_agent_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          and tidewater_agent_active == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: An agent's certificate was not renewed.
          description: The certificate of {{ $labels.instance }} has less than 14 days left.
          runbook: docs/tasks/troubleshooting.md#tidewateragentcertificateexpiring
