"""The steps and checks of ci/kubeadm, which starts this package in namespaces of its own."""
