# The files of a release. "make snapshot" builds them in bin/release, and .github/workflows/release.yml publishes them.
version: 2
project_name: epaxos
dist: bin/release

before:
  hooks:
    - go build -o bin/epaxos ./cmd/epaxos
    - sh -c 'for shell in bash fish zsh; do bin/epaxos completion $shell >bin/completion.$shell || exit 1; done'

builds:
  - main: ./cmd/epaxos
    env: [CGO_ENABLED=0]
    goos: [linux, darwin]
    goarch: [amd64, arm64]
    flags: [-trimpath, -buildvcs=true]
    ldflags: [-s] # Go records the version of the tag by itself
    mod_timestamp: "{{ .CommitTimestamp }}"

archives:
  - files:
      - LICENSE
      - README.md
      - CHANGELOG.md
      - SECURITY.md
      - {src: bin/completion.*, dst: completions, strip_parent: true}

nfpms:
  - formats: [deb, rpm]
    file_name_template: "{{ .ConventionalFileName }}"
    maintainer: The epaxos authors <https://github.com/epaxos/epaxos>
    description: A replicated key-value store without a leader
    homepage: https://github.com/epaxos/epaxos
    license: Apache-2.0
    section: database
    contents:
      - {src: LICENSE, dst: /usr/share/doc/epaxos/copyright}
      - {src: deploy/systemd/epaxos.service, dst: /usr/lib/systemd/system/epaxos.service}
      - {src: deploy/systemd/epaxos-agent.service, dst: /usr/lib/systemd/system/epaxos-agent.service}
      - {src: deploy/systemd/epaxos-backup.service, dst: /usr/lib/systemd/system/epaxos-backup.service}
      - {src: deploy/systemd/epaxos-backup.timer, dst: /usr/lib/systemd/system/epaxos-backup.timer}
      - {src: deploy/systemd/epaxos.conf, dst: /usr/lib/sysctl.d/00-epaxos.conf} # all other files take precedence
      - {src: bin/completion.bash, dst: /usr/share/bash-completion/completions/epaxos}
      - {src: bin/completion.fish, dst: /usr/share/fish/vendor_completions.d/epaxos.fish}
      - {src: bin/completion.zsh, dst: /usr/share/zsh/vendor-completions/_epaxos, packager: deb}
      - {src: bin/completion.zsh, dst: /usr/share/zsh/site-functions/_epaxos, packager: rpm}
    # An upgrade does not restart the replica, because replicas must be restarted one at a time.
    scripts:
      postinstall: deploy/systemd/postinstall

checksum:
  name_template: checksums.txt

changelog:
  disable: true # CHANGELOG.md is written by hand

release:
  github: {owner: epaxos, name: epaxos}
  draft: true
  prerelease: auto
  header: See [CHANGELOG.md](https://github.com/epaxos/epaxos/blob/{{ .Tag }}/CHANGELOG.md).
