# Two voters, which also run steps. Before the first time: ../first-node.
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
            nodeSelector: {topology.kubernetes.io/region: eu-west} # as your machines are labelled
            containers:
              - name: node
                env:
                  - {name: THAIYYAL_REGION, value: eu-west}
