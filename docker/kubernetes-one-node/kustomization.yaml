# The masters of ../kubernetes on a single node, as in kind or minikube. They fail together, so this is only for a trial.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes]

images:
  # The base has renamed the image, so an overlay matches this name.
  # With the tag `latest`, the kubelet would ask a registry although the node has the image.
  - {name: example.invalid/quorumlock, newName: quorumlock, newTag: 0.3.0}

patches:
  - target: {kind: StatefulSet, name: locks}
    patch: |
      - {op: remove, path: /spec/template/spec/affinity}
