# Runs the two voters of eu-west, which also run steps. To create a cluster, apply ../first-node first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: thaiyyal-eu-west
resources: [../site]
patches:
  - target: {kind: StatefulSet, name: thaiyyal}
    patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: thaiyyal}
      spec:
        template:
          spec:
            nodeSelector: {topology.kubernetes.io/region: eu-west} # Change this to match your machines' label.
            containers:
              - name: node
                env:
                  - {name: THAIYYAL_REGION, value: eu-west}
