apiVersion: apps/v1
kind: Deployment
metadata:
  name: thaiyyal-worker
  labels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: worker}
spec:
  # No `replicas`: KEDA sets them.
  selector:
    matchLabels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: worker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: worker}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # no variables that look like settings
      terminationGracePeriodSeconds: 330 # a node that leaves gives its tasks 300 s; then they go again elsewhere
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
            # For steps with `resources`; else the node would offer every processor of the machine. Add gpu=1 here.
            - {name: THAIYYAL_RESOURCES, value: cpu=$(THAIYYAL_SLOTS)}
            - {name: THAIYYAL_CLUSTER, value: "[::]:7411"}
            - {name: THAIYYAL_ADVERTISE, value: $(POD_IP)}
            - {name: THAIYYAL_JOIN, value: "thaiyyal:7411"}
            # Good for workers only: the steps that run here can read it.
            - {name: THAIYYAL_TOKEN, valueFrom: {secretKeyRef: {name: thaiyyal-join-worker, key: token}}}
          ports:
            - {name: api, containerPort: 7410}
            - {name: cluster, containerPort: 7411}
            - {name: gossip, containerPort: 7411, protocol: UDP}
          lifecycle:
            # Its tasks end, the cluster forgets it, and then it ends by itself. Until then the hook must not end: after it
            # comes SIGTERM, which leaves tasks 5 s.
            preStop:
              exec: {command: [sh, -c, thaiyyal-node leave --yes && sleep infinity]}
          livenessProbe:
            httpGet: {path: /healthz, port: api, scheme: HTTPS}
            initialDelaySeconds: 10
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: api, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
          # The node offers steps its limit of memory, less what it needs, so all of it is requested. A pod cannot write
          # its control group: limits are watched (docs/operations/resource-limits.md).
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
