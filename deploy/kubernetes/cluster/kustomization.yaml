# Three nodes that hold the log. Before the first time: ../first-node, and docs/operations/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: thaiyyal
resources: [nodes.yaml, network.yaml]
images:
  - {name: thaiyyal-node, newName: thaiyyal-node, newTag: latest} # where you have pushed it
