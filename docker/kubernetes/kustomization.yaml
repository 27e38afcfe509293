# Three independent masters, which restart one at a time. docs/kubernetes.md says how to install them.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../masters, masters.yaml]

images:
  # Where you have pushed the image of ../Dockerfile, and its version as the tag.
  # Overlays match this placeholder's `newName`, and inherit its tag if they set none.
  - {name: quorumlock, newName: example.invalid/quorumlock, newTag: latest}

configMapGenerator:
  - name: locks-settings
    literals:
      # Equal to that of your clients, and well above the time for which the cluster caches DNS answers.
      - QUORUMLOCK_MAX_TTL=60s
      # That of the user `operator` in ../masters/users.conf. A repair covers all other prefixes too.
      - "QUORUMLOCK_PREFIX=locks:"
  - name: locks-scripts
    files: [scripts/pre-stop, scripts/ready, scripts/repair, scripts/requests, scripts/start]
