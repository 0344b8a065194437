# rules.yaml for the Prometheus Operator.  A test checks that both files have the same rules.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: weaveipam
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam
spec:
  groups:
    # A single group, so that the alerts use recorded values from the same evaluation.
    - name: weaveipam
      rules:
        # Allocatable addresses in the whole cluster. Every daemon reports the same number.
        - record: pool:weaveipam_size:max
          expr: max by (job, network, pool, family) (weaveipam_pool_family_capacity_addresses)

        # Each daemon counts its own addresses.
        - record: pool:weaveipam_addresses:sum
          expr: sum by (job, network, pool, family, state) (weaveipam_pool_family_addresses)

        # Addresses of daemons that are down, or that Prometheus cannot scrape.
        - record: pool:weaveipam_unreachable:sum
          expr: pool:weaveipam_size:max - sum without (state) (pool:weaveipam_addresses:sum)

        # The fraction of the currently allocatable addresses that is in use, from 0 to 1.
        - record: pool:weaveipam_used:ratio
          expr: >-
            sum without (state) (pool:weaveipam_addresses:sum{state="used"})
            / sum without (state) (pool:weaveipam_addresses:sum{state=~"used|cooling|free"})

        # Seconds until the pool is full, extrapolated from the last six hours. Pools whose usage is not
        # growing have no value.
        - record: pool:weaveipam_full_in:seconds
          expr: >-
            sum without (state) (pool:weaveipam_addresses:sum{state=~"cooling|free"})
            / (sum without (state) (deriv(pool:weaveipam_addresses:sum{state="used"}[6h])) > 0)

        # Allocation latency in seconds.
        - record: job:weaveipam_allocate_seconds:quantile
          expr: >-
            histogram_quantile(0.5, sum by (job, le) (rate(weaveipam_allocate_duration_seconds_bucket[5m])))
          labels:
            quantile: "0.5"
        - record: job:weaveipam_allocate_seconds:quantile
          expr: >-
            histogram_quantile(0.99, sum by (job, le) (rate(weaveipam_allocate_duration_seconds_bucket[5m])))
          labels:
            quantile: "0.99"

        - alert: WeaveipamDown
          expr: up{job=~".*weaveipam.*"} == 0
          for: 10m
          labels:
            severity: critical
          annotations:
            summary: The daemon on {{ $labels.instance }} is not responding.
            description: New pods on this node cannot get an IP address. Check the daemon's log.
            runbook: docs/monitoring.md#weaveipamdown

        # A daemon whose disk is full does not export `weaveipam_ready`.
        - alert: WeaveipamNotReady
          expr: >-
            weaveipam_pending_requests
            unless weaveipam_ready == 1
            unless ignoring (state) weaveipam_state{state="left"} == 1
          for: 10m
          labels:
            severity: critical
          annotations:
            summary: The daemon on {{ $labels.instance }} cannot allocate addresses.
            description: Run `weaveipam status` on that node to see what the daemon is waiting for.
            runbook: docs/monitoring.md#weaveipamnotready

        - alert: WeaveipamAddressInUseTwice
          expr: weaveipam_addresses_in_use_twice > 0
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} reports {{ $value }} duplicate IP addresses."
            description: Run `weaveipam conflicts` on that node, and restart one of the two containers.
            runbook: docs/monitoring.md#weaveipamaddressinusetwice

        - alert: WeaveipamDuplicatePodAddress
          # A node compares its pods every two minutes, so the finding must survive another comparison.
          expr: max by (job, instance) (weaveipam_findings{kind="duplicate-ip"})
          for: 3m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} pods on {{ $labels.instance }} use another pod's IP address."
            description: Run `kubectl weaveipam check --all` to see the cause and the pods.
            runbook: docs/monitoring.md#weaveipamduplicatepodaddress

        - alert: WeaveipamClusterProblem
          expr: >-
            max by (job, instance, kind) (
            weaveipam_findings{kind=~"pod-unallocated|decisions-split|unreplicated"}
            )
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} reports the problem {{ $labels.kind }}."
            description: Run `weaveipam check` on that node to see the cause and the fix.
            runbook: docs/monitoring.md#weaveipamclusterproblem

        - alert: WeaveipamTaskFailing
          expr: max by (job, instance) (weaveipam_findings{kind="task-failing"})
          for: 3m
          labels:
            severity: critical
          annotations:
            summary: "A part of the daemon on {{ $labels.instance }} keeps failing."
            description: Run `weaveipam check` on that node to see which part, and report the bug.
            runbook: docs/monitoring.md#weaveipamtaskfailing

        - alert: WeaveipamConflict
          expr: weaveipam_conflicts > 0
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: Containers on {{ $labels.instance }} use another daemon's addresses, or vice versa.
            description: Run `weaveipam conflicts` on that node to identify the other daemon.
            runbook: docs/monitoring.md#weaveipamconflict

        - alert: WeaveipamAllocationsRefused
          # The gauge counts only clients that are still waiting, so a successful retry does not page.
          expr: sum by (job) (weaveipam_refused_requests{reason="exhausted"}) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value | humanize }} requests found no free address, and clients are still waiting."
            description: Run `weaveipam pools` to see which pool is full.
            runbook: docs/monitoring.md#weaveipamallocationsrefused

        - alert: WeaveipamRequestsRefused
          # WeaveipamAllocationsRefused covers the excluded reason.
          expr: count by (job, reason) (weaveipam_refused_requests{reason!="exhausted"})
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} nodes keep refusing allocation requests ({{ $labels.reason }})."
            description: Run `weaveipam check --all` to see the pool or range, and an example.
            runbook: docs/monitoring.md#weaveipamrequestsrefused

        - alert: WeaveipamObjectsUnserved
          expr: max by (job) (weaveipam_unserved_objects) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: The controller cannot serve {{ $value }} Kubernetes objects.
            description: Run `kubectl weaveipam check --all` to see each object and the reason.
            runbook: docs/monitoring.md#weaveipamobjectsunserved

        - alert: WeaveipamQuorumLost
          # A partitioned daemon has no quorum either, so the alert fires only if no daemon has one.
          expr: max by (job) (weaveipam_quorum) == 0
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: The cluster has no quorum, so pools cannot be changed and new nodes cannot join.
            description: Run `weaveipam check` to see which electors are unreachable.
            runbook: docs/monitoring.md#weaveipamquorumlost

        - alert: WeaveipamPoolAlmostFull
          expr: pool:weaveipam_used:ratio > 0.9
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: >-
              Pool {{ $labels.pool }} is {{ $value | humanizePercentage }} full (IPv{{ $labels.family }}).
            description: Add a range to the definition of pool {{ $labels.pool }}.
            runbook: docs/monitoring.md#weaveipampoolalmostfull

        - alert: WeaveipamPoolFillsUp
          expr: pool:weaveipam_full_in:seconds < 3 * 86400 and pool:weaveipam_used:ratio > 0.5
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: >-
              Pool {{ $labels.pool }} will be full in {{ $value | humanizeDuration }}
              (IPv{{ $labels.family }}).
            description: Add a range to the definition of pool {{ $labels.pool }}.
            runbook: docs/monitoring.md#weaveipampoolfillsup

        - alert: WeaveipamAddressesUnreachable
          expr: max by (job, network, pool) (weaveipam_pool_unreachable_addresses) > 0
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} addresses of pool {{ $labels.pool }} belong to an unreachable node."
            description: Run `weaveipam check` to see the affected nodes and the fix.
            runbook: docs/monitoring.md#weaveipamaddressesunreachable

        - alert: WeaveipamServiceNotAnnounced
          # Each daemon reports the cluster-wide count. The median ignores a partitioned daemon.
          expr: ceil(quantile by (job) (0.5, weaveipam_unannounced_addresses)) > 0
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: No node announces {{ $value }} Service addresses.
            description: Run `weaveipam announcements` to see the affected Services and the cause.
            runbook: docs/monitoring.md#weaveipamservicenotannounced

        - alert: WeaveipamServicesUnwatched
          expr: max by (job) (weaveipam_kubernetes_findings{kind="services-unwatched"}) > 0
          labels:
            severity: critical
          annotations:
            summary: The daemons have no permission to watch Services, so they miss all changes.
            description: Apply the manifests of weaveipam again, or upgrade its chart.
            runbook: docs/monitoring.md#weaveipamservicesunwatched

        - alert: WeaveipamNetworkProblem
          # One alert for each kind, because a firewall or an MTU is usually wrong on all nodes.
          # The finding must persist on a node, because a rolling restart causes brief ones on each in turn.
          expr: >-
            count by (job, kind) (
            weaveipam_network_findings and weaveipam_network_findings offset 5m
            unless ignoring (area, severity) weaveipam_findings{area=~"data|netbox"}
            )
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} nodes report the network problem {{ $labels.kind }}."
            description: Run `weaveipam check --all` to see the affected nodes and the fix.
            runbook: docs/monitoring.md#weaveipamnetworkproblem

        - alert: WeaveipamDataMayBeLost
          expr: weaveipam_findings{area="data"}
          labels:
            severity: critical
          annotations:
            summary: Allocations may be lost on {{ $labels.instance }} ({{ $labels.kind }}).
            description: Run `weaveipam check --all` to see what to restore, before addresses are reused.
            runbook: docs/monitoring.md#weaveipamdatamaybelost

        - alert: WeaveipamNetBoxProblem
          expr: max by (job, kind) (weaveipam_findings{area="netbox"})
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: The NetBox integration reports the problem {{ $labels.kind }}.
            description: Run `weaveipam check --all` to see the affected addresses and the fix.
            runbook: docs/monitoring.md#weaveipamnetboxproblem

        - alert: WeaveipamKubernetesProblem
          # Two daemons report for the whole cluster. An outage is left to WeaveipamServiceNotAnnounced if
          # that alert sees it, which it does not while Services are disabled.
          expr: >-
            max by (job, kind) (weaveipam_kubernetes_findings{kind!="services-unwatched"}) > 0
            unless (
            max by (job, kind) (weaveipam_kubernetes_findings{kind="service-unannounced"})
            and on (job) ceil(quantile by (job) (0.5, weaveipam_unannounced_addresses)) > 0
            )
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: weaveipam reports the problem {{ $labels.kind }} in Kubernetes.
            description: Run `kubectl weaveipam check` to see the cause and the fix.
            runbook: docs/monitoring.md#weaveipamkubernetesproblem

        - alert: WeaveipamMetricsMissing
          expr: >-
            max by (job) (weaveipam_members{state="alive"})
            > count by (job) (weaveipam_members{state="alive"})
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: Prometheus is not scraping all {{ $value }} daemons.
            description: Address totals are too low. Add the missing daemons to job {{ $labels.job }}.
            runbook: docs/monitoring.md#weaveipammetricsmissing

    # A group of its own, so that a long default interval does not delay the page.
    - name: weaveipam-outages
      interval: 15s
      rules:
        - alert: WeaveipamOutage
          # The daemons report these failures only after they have lasted, so there is no `for`.
          # A finding must persist on one node, because brief ones on each node in turn are no outage.
          # While Services are disabled, only the finding shows the addresses that nobody announces.
          expr: >-
            count by (job, kind) (
            (
            weaveipam_network_findings{kind=~"packets-lost|large-packets-lost|pod-cut-off"}
            or weaveipam_network_findings{kind=~"kube-proxy-rules-flushed|forwarding-off|masquerade-missing"}
            or weaveipam_network_findings{kind="service-address-conflict"}
            )
            and weaveipam_network_findings offset 30s
            )
            or max by (job, kind) (weaveipam_kubernetes_findings{kind="pod-without-network"}) > 0
            or label_replace(
            ceil(quantile by (job) (0.5,
            min_over_time(weaveipam_unannounced_addresses[90s]) and weaveipam_unannounced_addresses offset 90s
            )) > 0,
            "kind", "service-unannounced", "", ""
            )
            or (
            max by (job, kind) (weaveipam_kubernetes_findings{kind="service-unannounced"}) > 0
            unless on (job) max_over_time(weaveipam_unannounced_addresses[3m]) > 0
            )
          labels:
            severity: critical
          annotations:
            summary: Pods or Services are without network ({{ $labels.kind }}).
            description: Run `weaveipam check --all` to see what is affected, and the fix.
            runbook: docs/monitoring.md#weaveipamoutage
