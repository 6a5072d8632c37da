"""The Helm chart on a real control plane of Kubernetes, with pods on hosts in network namespaces."""
