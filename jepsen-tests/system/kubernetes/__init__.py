"""kubeadm and the Helm chart under real kubelets, with the commands of the guides."""
