// Package kubernetes tests the Helm chart without a container runtime. Run it with "make chart", as root on Linux.
//
// The control plane is real: etcd, kube-apiserver and kube-controller-manager, with RBAC and the restricted Pod
// Security Standard. The tests replace the rest:
//
//   - The scheduler and the kubelet. Each pod gets a network namespace with a new address. Each container is a process
//     with the command, environment, user, mounts and probes of its specification. All images are one directory with
//     epaxos, busybox and kubectl. Resources, capabilities and seccomp profiles are ignored.
//   - DNS and external-dns, by a hosts file that follows the EndpointSlices.
//   - cert-manager, by one authority that creates the Secret of each Certificate.
//
// The PATH must contain the programs of the control plane, helm, ip, and static builds of kubectl and busybox.
// conda-forge has etcd, kubernetes-server and kubernetes-helm, but its kubectl is not static. Debian has
// busybox-static.
package kubernetes
