# Runs autoscaled workers, the nodes that only run tasks. This needs KEDA and two secrets. See
# docs/operations/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: thaiyyal
resources: [workers.yaml, scaling.yaml]
images:
  - {name: thaiyyal-node, newName: thaiyyal-node, newTag: latest}
