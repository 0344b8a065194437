# Tests of rules.yaml.  Run them with: promtool test rules deploy/monitoring/rules_test.yaml
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: The numbers of a pool are those of the whole cluster, for each family
    interval: 1m
    input_series:
      - series: weaveipam_pool_family_capacity_addresses{job="w",instance="a",pool="p",family="4"}
        values: 300x10
      - series: weaveipam_pool_family_capacity_addresses{job="w",instance="b",pool="p",family="4"}
        values: 300x10
      - series: weaveipam_pool_family_addresses{job="w",instance="a",pool="p",family="4",state="used"}
        values: 30x10
      - series: weaveipam_pool_family_addresses{job="w",instance="b",pool="p",family="4",state="used"}
        values: 10x10
      - series: weaveipam_pool_family_addresses{job="w",instance="a",pool="p",family="4",state="free"}
        values: 70x10
      - series: weaveipam_pool_family_addresses{job="w",instance="b",pool="p",family="4",state="free"}
        values: 90x10
      - series: weaveipam_pool_family_addresses{job="w",instance="b",pool="p",family="4",state="set_apart"}
        values: 5x10
      - series: weaveipam_pool_family_addresses{job="w",instance="b",pool="p",family="6",state="used"}
        values: 7x10
    promql_expr_test:
      - expr: pool:weaveipam_addresses:sum{state="used"}
        eval_time: 5m
        exp_samples:
          - labels: pool:weaveipam_addresses:sum{job="w",pool="p",family="4",state="used"}
            value: 40
          - labels: pool:weaveipam_addresses:sum{job="w",pool="p",family="6",state="used"}
            value: 7
      - expr: pool:weaveipam_unreachable:sum
        eval_time: 5m
        exp_samples:
          - labels: pool:weaveipam_unreachable:sum{job="w",pool="p",family="4"}
            value: 95
      - expr: pool:weaveipam_used:ratio{family="4"}
        eval_time: 5m
        exp_samples:
          - labels: pool:weaveipam_used:ratio{job="w",pool="p",family="4"}
            value: 0.2
      - expr: pool:weaveipam_full_in:seconds
        eval_time: 5m
        exp_samples: []

  - name: A pool that fills up by one address a minute will be full when its free addresses are used up
    interval: 1m
    input_series:
      - series: weaveipam_pool_family_addresses{job="w",pool="p",family="4",state="used"}
        values: 600+1x400
      - series: weaveipam_pool_family_addresses{job="w",pool="p",family="4",state="cooling"}
        values: 100x400
      - series: weaveipam_pool_family_addresses{job="w",pool="p",family="4",state="free"}
        values: 500-1x400
    promql_expr_test:
      - expr: round(pool:weaveipam_full_in:seconds / 60)
        eval_time: 200m
        exp_samples:
          - labels: '{job="w",pool="p",family="4"}'
            value: 400
    alert_rule_test:
      - alertname: WeaveipamPoolFillsUp
        eval_time: 30m
        exp_alerts: []
      - alertname: WeaveipamPoolFillsUp
        eval_time: 100m
        exp_alerts:
          - exp_labels: {job: w, pool: p, family: "4", severity: warning}
            exp_annotations:
              summary: Pool p will be full in 8h 20m 0s (IPv4).
              description: Add a range to the definition of pool p.
              runbook: docs/monitoring.md#weaveipampoolfillsup

  - name: A pool is almost full when nine tenths of what can be allocated are in use
    interval: 1m
    input_series:
      - series: weaveipam_pool_family_addresses{job="w",pool="full",family="4",state="used"}
        values: 95x60
      - series: weaveipam_pool_family_addresses{job="w",pool="full",family="4",state="free"}
        values: 5x60
      - series: weaveipam_pool_family_addresses{job="w",pool="half",family="4",state="used"}
        values: 50x60
      - series: weaveipam_pool_family_addresses{job="w",pool="half",family="4",state="free"}
        values: 50x60
      # All its addresses wait for a name, so nobody misses one.
      - series: weaveipam_pool_family_addresses{job="w",pool="names",family="4",state="used"}
        values: 0x60
      - series: weaveipam_pool_family_addresses{job="w",pool="names",family="4",state="free"}
        values: 0x60
      - series: weaveipam_pool_family_addresses{job="w",pool="names",family="4",state="set_apart"}
        values: 100x60
    alert_rule_test:
      - alertname: WeaveipamPoolAlmostFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: w, pool: full, family: "4", severity: warning}
            exp_annotations:
              summary: Pool full is 95% full (IPv4).
              description: Add a range to the definition of pool full.
              runbook: docs/monitoring.md#weaveipampoolalmostfull

  - name: A daemon is not ready if it says so or if its disk is full, but may leave the cluster
    interval: 1m
    input_series:
      - series: up{job="weaveipam",instance="gone"}
        values: 0x30
      - series: weaveipam_pending_requests{job="weaveipam",instance="ready"}
        values: 3x30
      - series: weaveipam_ready{job="weaveipam",instance="ready"}
        values: 1x30
      - series: weaveipam_pending_requests{job="weaveipam",instance="syncing"}
        values: 0x30
      - series: weaveipam_ready{job="weaveipam",instance="syncing"}
        values: 0x30
      - series: weaveipam_state{job="weaveipam",instance="syncing",state="left"}
        values: 0x30
      - series: weaveipam_pending_requests{job="weaveipam",instance="disk-full"}
        values: 0x30
      - series: weaveipam_pending_requests{job="weaveipam",instance="left"}
        values: 0x30
      - series: weaveipam_ready{job="weaveipam",instance="left"}
        values: 0x30
      - series: weaveipam_state{job="weaveipam",instance="left",state="left"}
        values: 1x30
    alert_rule_test:
      - alertname: WeaveipamDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: weaveipam, instance: gone, severity: critical}
            exp_annotations:
              summary: The daemon on gone is not responding.
              description: New pods on this node cannot get an IP address. Check the daemon's log.
              runbook: docs/monitoring.md#weaveipamdown
      - alertname: WeaveipamNotReady
        eval_time: 5m
        exp_alerts: []
      - alertname: WeaveipamNotReady
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: weaveipam, instance: syncing, severity: critical}
            exp_annotations:
              summary: The daemon on syncing cannot allocate addresses.
              description: Run `weaveipam status` on that node to see what the daemon is waiting for.
              runbook: docs/monitoring.md#weaveipamnotready
          - exp_labels: {job: weaveipam, instance: disk-full, severity: critical}
            exp_annotations:
              summary: The daemon on disk-full cannot allocate addresses.
              description: Run `weaveipam status` on that node to see what the daemon is waiting for.
              runbook: docs/monitoring.md#weaveipamnotready

  - name: Conflicts, refused requests and addresses of daemons that are down
    interval: 1m
    input_series:
      - series: weaveipam_addresses_in_use_twice{job="w",instance="a"}
        values: 2x90
      - series: weaveipam_conflicts{job="w",instance="a"}
        values: 1x90
      - series: weaveipam_allocations_total{job="w",instance="a",result="exhausted"}
        values: 0x77 1x2 5x9
      - series: weaveipam_refused_requests{job="w",instance="a",reason="exhausted"}
        values: _x78 1 stale _ 5x9
      - series: weaveipam_allocations_total{job="w",instance="a",result="ok"}
        values: 0+10x90
      - series: weaveipam_pool_unreachable_addresses{job="w",instance="a",pool="p"}
        values: 85x90
      - series: weaveipam_pool_unreachable_addresses{job="w",instance="b",pool="p"}
        values: 85x90
      - series: weaveipam_members{job="w",instance="a",state="alive"}
        values: 3x90
      - series: weaveipam_members{job="w",instance="b",state="alive"}
        values: 3x90
    alert_rule_test:
      - alertname: WeaveipamAddressInUseTwice
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: w, instance: a, severity: critical}
            exp_annotations:
              summary: a reports 2 duplicate IP addresses.
              description: Run `weaveipam conflicts` on that node, and restart one of the two containers.
              runbook: docs/monitoring.md#weaveipamaddressinusetwice
      - alertname: WeaveipamConflict
        eval_time: 30m
        exp_alerts: []
      - alertname: WeaveipamConflict
        eval_time: 70m
        exp_alerts:
          - exp_labels: {job: w, instance: a, severity: warning}
            exp_annotations:
              summary: Containers on a use another daemon's addresses, or vice versa.
              description: Run `weaveipam conflicts` on that node to identify the other daemon.
              runbook: docs/monitoring.md#weaveipamconflict
      - alertname: WeaveipamAllocationsRefused
        eval_time: 80m
        exp_alerts: []
      - alertname: WeaveipamAllocationsRefused
        eval_time: 85m
        exp_alerts:
          - exp_labels: {job: w, severity: critical}
            exp_annotations:
              summary: 5 requests found no free address, and clients are still waiting.
              description: Run `weaveipam pools` to see which pool is full.
              runbook: docs/monitoring.md#weaveipamallocationsrefused
      - alertname: WeaveipamAddressesUnreachable
        eval_time: 30m
        exp_alerts: []
      - alertname: WeaveipamAddressesUnreachable
        eval_time: 70m
        exp_alerts:
          - exp_labels: {job: w, pool: p, severity: warning}
            exp_annotations:
              summary: 85 addresses of pool p belong to an unreachable node.
              description: Run `weaveipam check` to see the affected nodes and the fix.
              runbook: docs/monitoring.md#weaveipamaddressesunreachable
      - alertname: WeaveipamMetricsMissing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: w, severity: warning}
            exp_annotations:
              summary: Prometheus is not scraping all 3 daemons.
              description: Address totals are too low. Add the missing daemons to job w.
              runbook: docs/monitoring.md#weaveipammetricsmissing

  - name: An address of a Service lacks a node for minutes, not for a failover or in the view of one daemon
    interval: 1m
    input_series:
      - series: weaveipam_unannounced_addresses{job="w",instance="a"}
        values: 0 2 2 0x16 2x9 0x9
      - series: weaveipam_unannounced_addresses{job="w",instance="b"}
        values: 0 2 2 0x16 2x9 0x9
      - series: weaveipam_unannounced_addresses{job="w",instance="cut-off"}
        values: 7x39
    alert_rule_test:
      - {alertname: WeaveipamServiceNotAnnounced, eval_time: 2m, exp_alerts: []}
      - {alertname: WeaveipamServiceNotAnnounced, eval_time: 15m, exp_alerts: []}
      - alertname: WeaveipamServiceNotAnnounced
        eval_time: 26m
        exp_alerts:
          - exp_labels: {job: w, severity: critical}
            exp_annotations:
              summary: No node announces 2 Service addresses.
              description: Run `weaveipam announcements` to see the affected Services and the cause.
              runbook: docs/monitoring.md#weaveipamservicenotannounced
      - {alertname: WeaveipamServiceNotAnnounced, eval_time: 31m, exp_alerts: []}

  - name: A finding about the network lasts, but none does in a rolling restart
    interval: 1m
    input_series:
      - series: weaveipam_network_findings{job="w",instance="a",kind="firewall-drops-pods"}
        values: 2x20
      - series: weaveipam_network_findings{job="w",instance="b",kind="firewall-drops-pods"}
        values: 1x20
      - series: weaveipam_network_findings{job="w",instance="b",kind="routes-stopped"}
        values: 1x3 stale
      - series: weaveipam_network_findings{job="w",instance="c",kind="routes-stopped"}
        values: _x4 1x3 stale
      - series: weaveipam_network_findings{job="w",instance="d",kind="routes-stopped"}
        values: _x8 1x3 stale
      - series: weaveipam_network_findings{job="w",instance="e",kind="routes-stopped"}
        values: _x12 1x3 stale
    alert_rule_test:
      - alertname: WeaveipamNetworkProblem
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: w, kind: firewall-drops-pods, severity: warning}
            exp_annotations:
              summary: 2 nodes report the network problem firewall-drops-pods.
              description: Run `weaveipam check --all` to see the affected nodes and the fix.
              runbook: docs/monitoring.md#weaveipamnetworkproblem

  - name: A problem in Kubernetes lasts, also if another daemon reports it later, but a short one does not
    interval: 1m
    input_series:
      - series: weaveipam_kubernetes_findings{job="w",instance="a",kind="controller-down"}
        values: 1x6 stale
      - series: weaveipam_kubernetes_findings{job="w",instance="b",kind="controller-down"}
        values: _x4 1x12 0x4
      - series: weaveipam_kubernetes_findings{job="w",instance="b",kind="service-pending"}
        values: 0x8 1x5 0x6
      - series: weaveipam_kubernetes_findings{job="w",instance="b",kind="key-missing"}
        values: 0x20
    alert_rule_test:
      - {alertname: WeaveipamKubernetesProblem, eval_time: 9m, exp_alerts: []}
      - alertname: WeaveipamKubernetesProblem
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: w, kind: controller-down, severity: warning}
            exp_annotations:
              summary: weaveipam reports the problem controller-down in Kubernetes.
              description: Run `kubectl weaveipam check` to see the cause and the fix.
              runbook: docs/monitoring.md#weaveipamkubernetesproblem
      - {alertname: WeaveipamKubernetesProblem, eval_time: 19m, exp_alerts: []}

  - name: An unannounced Service is a problem in Kubernetes unless its own alert fires
    interval: 1m
    input_series:
      - series: weaveipam_kubernetes_findings{job="forbidden",instance="a",kind="service-unannounced"}
        values: 1x12
      - series: weaveipam_unannounced_addresses{job="forbidden",instance="a"}
        values: 0x12
      - series: weaveipam_kubernetes_findings{job="w",instance="a",kind="service-unannounced"}
        values: 1x12
      - series: weaveipam_kubernetes_findings{job="w",instance="a",kind="key-missing"}
        values: 1x12
      - series: weaveipam_unannounced_addresses{job="w",instance="a"}
        values: 1x12
    alert_rule_test:
      - alertname: WeaveipamKubernetesProblem
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: forbidden, kind: service-unannounced, severity: warning}
            exp_annotations:
              summary: weaveipam reports the problem service-unannounced in Kubernetes.
              description: Run `kubectl weaveipam check` to see the cause and the fix.
              runbook: docs/monitoring.md#weaveipamkubernetesproblem
          - exp_labels: {job: w, kind: key-missing, severity: warning}
            exp_annotations:
              summary: weaveipam reports the problem key-missing in Kubernetes.
              description: Run `kubectl weaveipam check` to see the cause and the fix.
              runbook: docs/monitoring.md#weaveipamkubernetesproblem

  - name: A lost permission to watch Services pages once
    interval: 1m
    input_series:
      - series: weaveipam_kubernetes_findings{job="w",instance="a",kind="services-unwatched"}
        values: 0 1x12
      - series: weaveipam_kubernetes_findings{job="w",instance="b",kind="services-unwatched"}
        values: 0 1x12
    alert_rule_test:
      - {alertname: WeaveipamServicesUnwatched, eval_time: 0m, exp_alerts: []}
      - alertname: WeaveipamServicesUnwatched
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: w}
            exp_annotations:
              summary: The daemons have no permission to watch Services, so they miss all changes.
              description: Apply the manifests of weaveipam again, or upgrade its chart.
              runbook: docs/monitoring.md#weaveipamservicesunwatched
      - {alertname: WeaveipamKubernetesProblem, eval_time: 12m, exp_alerts: []}

  - name: Services that were disabled page while they have addresses, but an outage that has ended does not
    interval: 30s
    input_series:
      - series: weaveipam_kubernetes_findings{job="disabled",instance="a",kind="service-unannounced"}
        values: 1x8
      - series: weaveipam_unannounced_addresses{job="disabled",instance="a"}
        values: 0x8
      - series: weaveipam_kubernetes_findings{job="ended",instance="a",kind="service-unannounced"}
        values: 0 0 1 1 1 0x3
      - series: weaveipam_unannounced_addresses{job="ended",instance="a"}
        values: 0 1 1 0x5
    alert_rule_test:
      - alertname: WeaveipamOutage
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: disabled, kind: service-unannounced}
            exp_annotations:
              summary: Pods or Services are without network (service-unannounced).
              description: Run `weaveipam check --all` to see what is affected, and the fix.
              runbook: docs/monitoring.md#weaveipamoutage

  - name: Refusals, unserved objects and a lost quorum alert only if they persist
    interval: 1m
    input_series:
      - series: weaveipam_refused_requests{job="w",instance="a",reason="bad-config"}
        values: 3+4x20
      - series: weaveipam_refused_requests{job="w",instance="a",reason="exhausted"}
        values: 3+4x20
      - series: weaveipam_refused_requests{job="w",instance="a",reason="in-use"}
        values: _x8 3x2 stale
      - series: weaveipam_unserved_objects{job="w",instance="a"}
        values: 2x3 0x16
      - series: weaveipam_unserved_objects{job="w",instance="b"}
        values: 0x3 2x16
      - series: weaveipam_quorum{job="w",instance="a"}
        values: 1x10 0x9
      - series: weaveipam_quorum{job="w",instance="partitioned"}
        values: 0x20
    alert_rule_test:
      - alertname: WeaveipamRequestsRefused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: w, reason: bad-config, severity: warning}
            exp_annotations:
              summary: 1 nodes keep refusing allocation requests (bad-config).
              description: Run `weaveipam check --all` to see the pool or range, and an example.
              runbook: docs/monitoring.md#weaveipamrequestsrefused
      - {alertname: WeaveipamObjectsUnserved, eval_time: 4m, exp_alerts: []}
      - alertname: WeaveipamObjectsUnserved
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: w, severity: warning}
            exp_annotations:
              summary: The controller cannot serve 2 Kubernetes objects.
              description: Run `kubectl weaveipam check --all` to see each object and the reason.
              runbook: docs/monitoring.md#weaveipamobjectsunserved
      - {alertname: WeaveipamQuorumLost, eval_time: 12m, exp_alerts: []}
      - alertname: WeaveipamQuorumLost
        eval_time: 18m
        exp_alerts:
          - exp_labels: {job: w, severity: critical}
            exp_annotations:
              summary: The cluster has no quorum, so pools cannot be changed and new nodes cannot join.
              description: Run `weaveipam check` to see which electors are unreachable.
              runbook: docs/monitoring.md#weaveipamquorumlost

  - name: Lost data and NetBox have their own alerts, and are no network problems
    interval: 1m
    input_series:
      - series: weaveipam_network_findings{job="w",instance="a",kind="store-damaged"}
        values: 1x30
      - series: weaveipam_findings{job="w",instance="a",kind="store-damaged",area="data",severity="critical"}
        values: 1x30
      - series: weaveipam_network_findings{job="w",instance="a",kind="netbox-low"}
        values: 1x30
      - series: weaveipam_findings{job="w",instance="a",kind="netbox-low",area="netbox",severity="warning"}
        values: 1x30
    alert_rule_test:
      - alertname: WeaveipamNetworkProblem
        eval_time: 20m
        exp_alerts: []
      - alertname: WeaveipamDataMayBeLost
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: w, instance: a, kind: store-damaged, area: data, severity: critical}
            exp_annotations:
              summary: Allocations may be lost on a (store-damaged).
              description: Run `weaveipam check --all` to see what to restore, before addresses are reused.
              runbook: docs/monitoring.md#weaveipamdatamaybelost
      - alertname: WeaveipamNetBoxProblem
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: w, kind: netbox-low, severity: warning}
            exp_annotations:
              summary: The NetBox integration reports the problem netbox-low.
              description: Run `weaveipam check --all` to see the affected addresses and the fix.
              runbook: docs/monitoring.md#weaveipamnetboxproblem

  - name: Observed outages page, unlike predictions, rollouts and a partitioned daemon
    interval: 30s
    input_series:
      - series: weaveipam_network_findings{job="w",instance="a",kind="packets-lost"}
        values: _ _ _ 1x4
      - series: weaveipam_kubernetes_findings{job="w",instance="a",kind="pod-without-network"}
        values: 0 0 0 0 1x3
      - series: weaveipam_unannounced_addresses{job="w",instance="a"}
        values: 0 2x6
      - series: weaveipam_network_findings{job="calm",instance="a",kind="firewall-drops-pods"}
        values: 1x7
      - series: weaveipam_network_findings{job="calm",instance="a",kind="packets-lost"}
        values: _ _ _ 1 stale
      - series: weaveipam_network_findings{job="calm",instance="b",kind="packets-lost"}
        values: _ _ _ _ 1 stale
      - series: weaveipam_unannounced_addresses{job="calm",instance="a"}
        values: 0 1 0 1 1 0
      - series: weaveipam_unannounced_addresses{job="calm",instance="b"}
        values: 0 1 0 1 1 0
      - series: weaveipam_unannounced_addresses{job="calm",instance="c"}
        values: 9x7
    alert_rule_test:
      - {alertname: WeaveipamOutage, eval_time: 1m, exp_alerts: []}
      - alertname: WeaveipamOutage
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: w, kind: packets-lost}
            exp_annotations:
              summary: Pods or Services are without network (packets-lost).
              description: Run `weaveipam check --all` to see what is affected, and the fix.
              runbook: docs/monitoring.md#weaveipamoutage
          - exp_labels: {severity: critical, job: w, kind: pod-without-network}
            exp_annotations:
              summary: Pods or Services are without network (pod-without-network).
              description: Run `weaveipam check --all` to see what is affected, and the fix.
              runbook: docs/monitoring.md#weaveipamoutage
          - exp_labels: {severity: critical, job: w, kind: service-unannounced}
            exp_annotations:
              summary: Pods or Services are without network (service-unannounced).
              description: Run `weaveipam check --all` to see what is affected, and the fix.
              runbook: docs/monitoring.md#weaveipamoutage

  - name: A task that keeps failing pages, unless it recovers
    interval: 1m
    input_series:
      - series: weaveipam_findings{job="w",instance="a",kind="task-failing",area="cluster"}
        values: 1x5
      - series: weaveipam_findings{job="w",instance="recovered",kind="task-failing",area="cluster"}
        values: 1 1 1 stale
    alert_rule_test:
      - alertname: WeaveipamTaskFailing
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: w, instance: a}
            exp_annotations:
              summary: A part of the daemon on a keeps failing.
              description: Run `weaveipam check` on that node to see which part, and report the bug.
              runbook: docs/monitoring.md#weaveipamtaskfailing

  - name: A duplicate pod IP pages unless it is brief, and an unallocated one only warns
    interval: 1m
    input_series:
      - series: weaveipam_findings{job="w",instance="a",kind="duplicate-ip",area="kubernetes"}
        values: 2x20
      - series: weaveipam_findings{job="w",instance="rebooted",kind="duplicate-ip",area="kubernetes"}
        values: _ 1 1 1 stale
      - series: weaveipam_findings{job="w",instance="b",kind="pod-unallocated",area="cluster"}
        values: 1x20
    alert_rule_test:
      - alertname: WeaveipamDuplicatePodAddress
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: w, instance: a}
            exp_annotations:
              summary: 2 pods on a use another pod's IP address.
              description: Run `kubectl weaveipam check --all` to see the cause and the pods.
              runbook: docs/monitoring.md#weaveipamduplicatepodaddress
      - alertname: WeaveipamClusterProblem
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: w, instance: b, kind: pod-unallocated}
            exp_annotations:
              summary: b reports the problem pod-unallocated.
              description: Run `weaveipam check` on that node to see the cause and the fix.
              runbook: docs/monitoring.md#weaveipamclusterproblem
