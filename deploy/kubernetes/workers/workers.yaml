apiVersion: apps/v1
kind: Deployment
metadata:
  name: thaiyyal-worker
  labels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: worker}
spec:
  # `replicas` is omitted, because KEDA sets it.
  selector:
    matchLabels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: worker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: worker}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # Service links would add THAIYYAL_* variables that look like node settings.
      # A leaving node gives its tasks 300 s to finish. After that, they are reassigned to other nodes.
      terminationGracePeriodSeconds: 330
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          image: thaiyyal-node
          args: [start]
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: THAIYYAL_ROLE, value: worker}
            - {name: THAIYYAL_SLOTS, valueFrom: {resourceFieldRef: {resource: requests.cpu}}}
            # The capacity for steps that request `resources`. Without this setting, the node would offer all of the
            # machine's CPUs. To offer a GPU, add gpu=1.
            - {name: THAIYYAL_RESOURCES, value: cpu=$(THAIYYAL_SLOTS)}
            - {name: THAIYYAL_CLUSTER, value: "[::]:7411"}
            - {name: THAIYYAL_ADVERTISE, value: $(POD_IP)}
            - {name: THAIYYAL_JOIN, value: "thaiyyal:7411"}
            # This join token must admit only workers, because the steps that run here can read it.
            - {name: THAIYYAL_TOKEN, valueFrom: {secretKeyRef: {name: thaiyyal-join-worker, key: token}}}
          ports:
            - {name: api, containerPort: 7410}
            - {name: cluster, containerPort: 7411}
            - {name: gossip, containerPort: 7411, protocol: UDP}
          lifecycle:
            # After `leave`, the node finishes its tasks, leaves the cluster and exits. The hook sleeps until then.
            # Otherwise, Kubernetes would send SIGTERM, which gives tasks only 5 s.
            preStop:
              exec: {command: [sh, -c, thaiyyal-node cluster leave --yes && sleep infinity]}
          livenessProbe:
            httpGet: {path: /healthz, port: api, scheme: HTTPS}
            initialDelaySeconds: 10
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: api, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
          # The memory request equals the limit, because the node offers steps the limit minus its own reserve. A pod
          # cannot write to its cgroup, so the node enforces step limits by polling. See
          # docs/operations/resource-limits.md.
          resources:
            requests: {cpu: "1", memory: 4Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/thaiyyal}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: data, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
