# "make check" runs these linters. verification/lint adds the rules that are specific to this project.
version: "2"
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
formatters:
  enable: [gofmt]
linters:
  default: standard # errcheck, govet, ineffassign, staticcheck and unused
  enable: [depguard, errorlint, funlen, lll, misspell, nolintlint, unconvert]
  exclusions:
    presets: [std-error-handling] # printing, Close, Flush and Remove
    rules:
      - path: _test\.go
        linters: [errcheck, errorlint, funlen, lll] # tests provoke errors, and compare them exactly
  settings:
    errcheck:
      exclude-functions: [(*bufio.Writer).Write, (*bufio.Writer).WriteString] # Flush returns their error
    funlen: {lines: 70, statements: -1}
    lll: {line-length: 120}
    nolintlint: {require-explanation: true, require-specific: true}
    staticcheck:
      # The defaults, without the optional rewrites for editors (QF).
      checks: [all, -QF*, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022]
    depguard:
      rules:
        # Layers (decision "Pure core").
        core: # the protocol depends on nothing
          list-mode: lax
          files:
            - ${base-path}/epaxos/**
            - ${base-path}/internal/share/**
            - "!$test"
          deny: &ours
            - {pkg: github.com/epaxos/epaxos/, desc: "dependencies point to the core, see architecture.md"}
        pure: # deterministic packages only use each other
          list-mode: lax
          files:
            - ${base-path}/deps/**
            - ${base-path}/execution/**
            - ${base-path}/internal/admission/**
            - ${base-path}/internal/steps/**
            - ${base-path}/internal/replica/watch/**
            - ${base-path}/internal/wire/**
            - ${base-path}/experiments/paxos/**
            - "!$test"
          deny: *ours
          allow:
            - github.com/epaxos/epaxos/epaxos
            - github.com/epaxos/epaxos/execution
            - github.com/epaxos/epaxos/internal/panics
            - github.com/epaxos/epaxos/internal/share
            - github.com/epaxos/epaxos/internal/steps
            - github.com/epaxos/epaxos/internal/wire
            - github.com/epaxos/epaxos/storage$ # only interfaces, such as the Reader of execution/state
        no-users: # agreement and ordering never schedule by user
          files: ["${base-path}/epaxos/**", "${base-path}/deps/**", "${base-path}/execution/graph/**"]
          deny:
            - {pkg: github.com/epaxos/epaxos/internal/share, desc: "the server decides whose request goes next"}
            - {pkg: github.com/epaxos/epaxos/internal/admission, desc: "the server decides whose request goes next"}
        storage: # it handles bytes, not instances
          list-mode: lax
          files:
            - ${base-path}/storage/**
            - "!$test"
          deny: *ours
          allow:
            - github.com/epaxos/epaxos/storage
        simulated: # the node and its simulator use no socket and no disk
          list-mode: lax
          files:
            - ${base-path}/internal/replica/**
            - ${base-path}/verification/sim/**
            - "!$test"
          deny: *ours
          allow:
            - github.com/epaxos/epaxos/deps
            - github.com/epaxos/epaxos/epaxos
            - github.com/epaxos/epaxos/execution
            - github.com/epaxos/epaxos/internal/admission
            - github.com/epaxos/epaxos/internal/events
            - github.com/epaxos/epaxos/internal/panics
            - github.com/epaxos/epaxos/internal/share
            - github.com/epaxos/epaxos/internal/steps
            - github.com/epaxos/epaxos/internal/wire
            - github.com/epaxos/epaxos/internal/replica
            - github.com/epaxos/epaxos/storage$
            - github.com/epaxos/epaxos/storage/memstore
            - github.com/epaxos/epaxos/internal/lincheck
        network: # applications link the client, but not the replica
          list-mode: lax
          files:
            - ${base-path}/agent/**
            - ${base-path}/api/**
            - ${base-path}/clients/**
            - ${base-path}/internal/dial/**
            - ${base-path}/internal/gateway/**
            - ${base-path}/transport/**
            - "!$test"
          deny: *ours
          allow:
            - github.com/epaxos/epaxos/agent
            - github.com/epaxos/epaxos/api
            - github.com/epaxos/epaxos/clients
            - github.com/epaxos/epaxos/commands
            - github.com/epaxos/epaxos/epaxos
            - github.com/epaxos/epaxos/internal/
        no-tests: # the program contains nothing of the verification
          files: [$all, "!$test", "!${base-path}/verification/**"]
          deny: [{pkg: github.com/epaxos/epaxos/verification, desc: "move what the program needs to internal"}]
        server: # it shares package api with the client
          files: ["${base-path}/server/*.go", "!$test"]
          deny: [{pkg: github.com/epaxos/epaxos/clients, desc: "use package api"}]
        commands:
          files: ["${base-path}/cmd/**", "!$test"]
          deny:
            - {pkg: github.com/epaxos/epaxos/internal/replica, desc: "commands parse and delegate: use package server"}
            - {pkg: github.com/epaxos/epaxos/storage, desc: "commands parse and delegate: use package server"}
        # Each library stays behind the packages that wrap it.
        quic:
          files:
            [$all, "!$test", "!**/transport/*", "!**/clients/*", "!**/gateway/*", "!**/clientproto/*", "!**/dial/*"]
          deny: [{pkg: github.com/quic-go/quic-go, desc: "its API changes often: use transport or clients"}]
        msgpack:
          files: [$all, "!$test", "!**/wire/*", "!**/paxos/*"]
          deny: [{pkg: github.com/vmihailenco/msgpack, desc: "it allocates what a peer asks for: use internal/wire"}]
        compress:
          files: [$all, "!$test", "!**/transport/*"]
          deny: [{pkg: github.com/klauspost/compress, desc: "only the transport compresses, and limits the inflation"}]
        badger:
          files: [$all, "!$test", "!**/diskstore/internal/engine/*"]
          deny: [{pkg: github.com/dgraph-io/badger, desc: "use storage.Store"}]
        viper:
          files: [$all, "!$test", "!**/config/*"]
          deny: [{pkg: github.com/spf13/viper, desc: "use config.Config, which is validated"}]
        huma:
          files: [$all, "!$test", "!**/httpapi/*"]
          deny: [{pkg: github.com/danielgtaylor/huma, desc: "only the HTTP API uses it"}]
        lua:
          files: [$all, "!$test", "!**/redis/*", "!**/sandbox/*"]
          deny: [{pkg: github.com/yuin/gopher-lua, desc: "it has no limits: use the sandbox"}]
        cron:
          files: [$all, "!$test", "!**/recipes/job_schedule.go"]
          deny: [{pkg: github.com/netresearch/go-cron, desc: "use recipes.Schedule, which handles changes of the clocks"}]
