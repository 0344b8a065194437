apiVersion: v2
name: weaveipam
description: Decentralized IPAM and CNI plugin for pods, LoadBalancer Services and machines
type: application
version: 0.14.0
appVersion: "0.14.0"
kubeVersion: ">=1.25.0-0"
keywords: [ipam, cni, network, load-balancer, cluster-api]
annotations:
  artifacthub.io/category: networking
  artifacthub.io/license: Apache-2.0
  artifacthub.io/crds: |
    - kind: WeavePool
      version: v1
      name: weavepools.weaveipam.io
      displayName: Pool
      description: Address ranges for pods, LoadBalancer Services or machines
    - kind: WeaveReservation
      version: v1
      name: weavereservations.weaveipam.io
      displayName: Reservation
      description: Addresses that are set aside in a pool
  artifacthub.io/crdsExamples: |
    - apiVersion: weaveipam.io/v1
      kind: WeavePool
      metadata:
        name: lan
      spec:
        ranges: [192.168.1.240-192.168.1.250]
        services: layer2
