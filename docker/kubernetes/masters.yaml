# A pod is Ready once `quorumlock masters repair` has succeeded since its server started.
apiVersion: v1
kind: Service
metadata: {name: locks}
spec:
  # Gives each pod a name. A Service that balanced over the pods would break the lock.
  clusterIP: None
  # Holders and the repair must reach a master before it is Ready.
  publishNotReadyAddresses: true
  selector: {app: locks}
  ports: [{name: redis, port: 6379}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: locks}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: locks}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: locks}
spec:
  serviceName: locks
  # Do not scale this: scripts/repair and every client list the three pods.
  replicas: 3
  # A repair needs all masters, so with OrderedReady the first pod would wait for ever.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: locks}}
  template:
    metadata: {labels: {app: locks}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Bounds the wait in preStop. It must cover another pod's start, the maximum TTL and a repair.
      terminationGracePeriodSeconds: 180
      securityContext:
        runAsNonRoot: true
        # The user `redis` of the server's image.
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      affinity:
        # Masters that fail together count as one.
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: locks}}}
          # Not required, since many clusters have fewer than three zones.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: topology.kubernetes.io/zone, labelSelector: {matchLabels: {app: locks}}}
      initContainers:
        # A sidecar, which outlives the server's preStop hook (Kubernetes 1.29 or newer).
        - name: repair
          restartPolicy: Always
          image: quorumlock
          command: [sh, /scripts/repair]
          envFrom: [{configMapRef: {name: locks-settings}}]
          env:
            # The script writes this file. Commands that are run with `kubectl exec` read it too.
            - {name: QUORUMLOCK_MASTERS_FILE, value: /state/masters}
            # A repair is in no hurry, and this container has a small share of a busy node.
            - {name: QUORUMLOCK_CONNECT_TIMEOUT, value: 5s}
            - {name: QUORUMLOCK_TIMEOUT, value: 5s}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: scripts, mountPath: /scripts}
            - {name: passwords, mountPath: /passwords}
            - {name: state, mountPath: /state}
      containers:
        - name: server
          image: redis:8
          command: [sh, /scripts/start]
          ports: [{name: redis, containerPort: 6379}]
          readinessProbe:
            exec: {command: [sh, /scripts/ready]}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            preStop:
              exec: {command: [sh, /scripts/pre-stop]}
          # Twice `maxmemory`: a rewrite of the append-only file copies what changes meanwhile.
          resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 256Mi}}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: scripts, mountPath: /scripts}
            - {name: passwords, mountPath: /passwords}
            - {name: state, mountPath: /state}
            - {name: config, mountPath: /config}
            - {name: users, mountPath: /etc/quorumlock}
            - {name: data, mountPath: /data}
      volumes:
        - {name: scripts, configMap: {name: locks-scripts}}
        - {name: config, configMap: {name: locks-config}}
        - {name: passwords, secret: {secretName: locks-passwords}}
        # In memory, because these two get a password and the hashes of all passwords.
        - {name: state, emptyDir: {medium: Memory}}
        - {name: users, emptyDir: {medium: Memory}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
