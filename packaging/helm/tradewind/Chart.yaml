apiVersion: v2
name: tradewind
description: Nodes, sync and orchestrator of Tradewind, a distributed HTTP proxy
type: application
version: 0.7.0
appVersion: "0.7.0"
kubeVersion: ">=1.27.0-0"
