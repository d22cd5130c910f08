# Nodes that only run tasks, as many as the load wants. Needs KEDA and two secrets: docs/operations/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: thaiyyal
resources: [workers.yaml, scaling.yaml]
images:
  - {name: thaiyyal-node, newName: thaiyyal-node, newTag: latest}
