apiVersion: v2
name: lineate
description: A cluster of Lineate, the feature store and lineage database
version: 0.20.0
appVersion: 0.20.0
kubeVersion: ">=1.31.0-0"
