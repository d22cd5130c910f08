# `workers_desired` is what `thaiyyal-node autoscale` reads too: it follows the backlog, and does not waver.
# KEDA has to trust the cluster's CA: docs/operations/kubernetes.md.
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: thaiyyal
spec:
  secretTargetRef:
    - {parameter: token, name: thaiyyal-keda, key: token}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: thaiyyal-worker
spec:
  scaleTargetRef: {name: thaiyyal-worker}
  pollingInterval: 5
  minReplicaCount: 1
  maxReplicaCount: 20
  # No `fallback`: while no node answers, the number stays as it is.
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        # Kubernetes ignores differences of up to a tenth, so from ten workers on one more or less changes nothing.
        # `tolerance` in here is the cure: docs/operations/kubernetes.md.
        scaleDown: {stabilizationWindowSeconds: 120}
  triggers:
    - type: metrics-api
      metricType: AverageValue # target 1: as many workers as the number says
      authenticationRef: {name: thaiyyal}
      metadata:
        authMode: bearer
        url: https://thaiyyal.thaiyyal.svc.cluster.local:7410/v1/autoscale # of the service: any node answers
        valueLocation: total.workers_desired # or queues.NAME.workers_desired, with ?queue=NAME
        targetValue: "1"
