apiVersion: v2
name: weaveipam
description: Decentralized IPAM and CNI plugin for pods, LoadBalancer Services and machines
type: application
version: 0.12.0
appVersion: "0.12.0"
kubeVersion: ">=1.25.0-0"
keywords: [ipam, cni, network, load-balancer, cluster-api]
