# Runs three voters, the nodes that store the cluster's data. To create a cluster, apply ../first-node first. See
# docs/operations/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: thaiyyal
resources: [nodes.yaml, network.yaml]
images:
  - {name: thaiyyal-node, newName: thaiyyal-node, newTag: latest} # Set newName to the image in your registry.
