# Scales the workers to `workers_desired`, which `thaiyyal-node cluster autoscale` also uses. The value follows the backlog
# without flapping. KEDA must trust the cluster's CA. See docs/operations/kubernetes.md.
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
  # There is no `fallback`, so the number of workers stays the same while no node responds.
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        # Kubernetes ignores changes of up to 10%, so with ten or more workers it ignores a change of one. For exact
        # scaling, set `tolerance` here. See docs/operations/kubernetes.md.
        scaleDown: {stabilizationWindowSeconds: 120}
  triggers:
    - type: metrics-api
      metricType: AverageValue # With a target of 1, the number of workers equals the metric.
      authenticationRef: {name: thaiyyal}
      metadata:
        authMode: bearer
        url: https://thaiyyal.thaiyyal.svc.cluster.local:7410/v1/autoscale # Any node of the service can respond.
        # To scale for one queue, use queues.NAME.workers_desired and add ?queue=NAME to the URL.
        valueLocation: total.workers_desired
        targetValue: "1"
