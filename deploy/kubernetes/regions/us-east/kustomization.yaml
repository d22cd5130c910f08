# Runs the two voters of us-east, which also run steps.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: thaiyyal-us-east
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
            nodeSelector: {topology.kubernetes.io/region: us-east} # Change this to match your machines' label.
            containers:
              - name: node
                env:
                  - {name: THAIYYAL_REGION, value: us-east}
