apiVersion: v2
name: lineate
description: A cluster of Lineate, the feature store and lineage database
version: 0.19.0
appVersion: 0.19.0
kubeVersion: ">=1.31.0-0"
