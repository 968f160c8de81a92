# Packages for Debian and Fedora. "make packages" builds them with nfpm:
#
#   go install github.com/goreleaser/nfpm/v2/cmd/nfpm@latest
name: epaxos
arch: ${GOARCH}
version: ${VERSION}
maintainer: The epaxos authors <https://github.com/epaxos/epaxos>
description: A replicated key-value store without a leader
homepage: https://github.com/epaxos/epaxos
license: Apache-2.0
contents:
  - {src: bin/epaxos, dst: /usr/bin/epaxos}
  - {src: deploy/systemd/epaxos.service, dst: /usr/lib/systemd/system/epaxos.service}
  - {src: deploy/systemd/epaxos-agent.service, dst: /usr/lib/systemd/system/epaxos-agent.service}
  - {src: deploy/systemd/epaxos.conf, dst: /usr/lib/sysctl.d/epaxos.conf}
  - {src: bin/completion.bash, dst: /usr/share/bash-completion/completions/epaxos}
  - {src: bin/completion.fish, dst: /usr/share/fish/vendor_completions.d/epaxos.fish}
  - {src: bin/completion.zsh, dst: /usr/share/zsh/vendor-completions/_epaxos, packager: deb}
  - {src: bin/completion.zsh, dst: /usr/share/zsh/site-functions/_epaxos, packager: rpm}
# An upgrade doesn't restart the replica, because replicas should be restarted one at a time.
scripts:
  postinstall: deploy/systemd/postinstall
