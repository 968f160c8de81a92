# Run "make" to list the targets, and "make check test" before each commit.

GO       ?= go
SEED     ?=
RUNS     ?=
INPUTS   ?= 200000
WHAT     ?= r1,three,five,r2
PACKAGES ?= ./...
MUTANTS  ?=

.DEFAULT_GOAL := help
.PHONY: help build check test long race golden sim baselines schedules coverage mutants explore flips fuzz process robustness life bench demo compare experiments experiments-real failover cluster soak endurance compat-consul compat-redis expiring once counting watching locks packages clean

help: ## print this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## build bin/epaxos
	$(GO) build -o bin/epaxos ./cmd/epaxos

check: ## check formatting, vet, go.mod and architecture
	.ci/run check

test: ## run the tests, in about 90 seconds
	$(GO) test ./...

long: ## run all tests, including the slower ones, in about three minutes
	.ci/run test

race: ## run the tests with the race detector
	.ci/run race

golden: ## update golden files, test scripts and docs/configuration.md; review the diff
	UPDATE_GOLDEN=1 $(GO) test -count=1 -skip 'TestRandomSchedules|TestExplore' $$(grep -rl UPDATE_GOLDEN --include='*_test.go' . | xargs -n1 dirname | sort -u)

# Without LONG, these targets would skip their tests.
process robustness life once: export LONG = 1

# The flags follow -args, because go test also has a -trace flag.
sim: ## simulate clusters: SEED= runs one seed with its trace, RUNS= that many seeds, CONTENDED=1 uses shared keys
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run 'TestSeeds$$' ./verification/sim -args \
		$(if $(CONTENDED),-contended) $(if $(SEED),-seed=$(SEED) -trace) $(if $(RUNS)$(SEED),-runs=$(or $(RUNS),1))

baselines: ## simulate clusters with the other protocols: SEED= or RUNS= for each protocol
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run 'TestBaselines$$' ./verification/sim -args \
		$(if $(SEED),-seed=$(SEED)) $(if $(RUNS)$(SEED),-runs=$(or $(RUNS),1))

schedules: ## run random schedules of the protocol core: SEED= or RUNS= for each cluster size
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run TestRandomSchedules ./epaxos -args \
		$(if $(SEED),-seed=$(SEED)) $(if $(RUNS)$(SEED),-runs=$(or $(RUNS),1))

coverage: ## measure how much of the core the simulator covers: RUNS= seeds, default 400
	.ci/coverage $(or $(RUNS),400) 95

mutants: ## check that the tests find each planted bug: MUTANTS= is a regular expression for their names
	$(GO) run ./verification/mutants -v $(if $(MUTANTS),-run '$(MUTANTS)')

explore: ## try all schedules of small clusters: WHAT=quick,r1,r2,three,five, MEMORY= in GiB, TIME= for each
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run 'TestExplore' ./epaxos -args \
		-explore=$(WHAT) $(if $(MEMORY),-explore-memory=$(MEMORY)) $(if $(TIME),-explore-time=$(TIME))

flips: ## flip RUNS= random bits in each kind of file of a data directory, default 200
	LONG=1 .ci/must-test $(GO) test -count=1 -timeout 0 -v -run TestFlipped ./storage/diskstore -args \
		-runs=$(or $(RUNS),200) $(if $(SEED),-seed=$(SEED))

fuzz: ## run all fuzz targets, with INPUTS= inputs each
	FUZZ_RUNS=$(INPUTS) .ci/run fuzz

process: ## test real processes with kill -9, bad networks and bad disks: a short selection
	.ci/must-test $(GO) test -count=1 -v -timeout 20m ./verification/process

# Each run uses a new seed by default, to find new bugs.
robustness: ## test real processes in all scenarios: SCENARIO= is a part of their name, SEED= repeats a run
	.ci/must-test $(GO) test -count=1 -v -timeout 60m -run TestScenarios ./verification/process -args \
		$(if $(SCENARIO),-scenario=$(SCENARIO),-robustness) -seed=$(or $(SEED),$$(date +%s))

failover: ## measure what clients notice when a real process is killed, paused, isolated or slow: four minutes
	LONG=1 .ci/must-test $(GO) test -count=1 -v -run TestHomeFails ./verification/process -args -failover=5s

life: ## grow a cluster of real processes to 7 replicas and back under load: OPERATIONS= between changes
	.ci/must-test $(GO) test -count=1 -v -timeout 0 -run 'TestResizeUnderLoad|TestCatchUp' ./verification/process -args -life=$(or $(OPERATIONS),5000)

bench: ## run the benchmarks: PACKAGES= selects packages
	$(GO) test -run '^$$' -bench . -benchmem $(PACKAGES)

demo: ## run a cluster with load in one process, for ten seconds
	$(GO) run ./cmd/epaxos demo --duration 10s --verify

compare: build ## compare with etcd on this machine: ETCD= is the path of its program, FLAGS= changes the scenarios
	rm -rf bin/compare
	$(GO) -C experiments/compare run . -epaxos ../../bin/epaxos -dir ../../bin/compare $(if $(ETCD),-etcd $(abspath $(ETCD))) $(FLAGS)

# In virtual time, both runs of an experiment must write the same files.
experiments: build ## compare EPaxos with other protocols in virtual time: OUT= is the directory for the results
	for run in first second; do for name in family conflict-rate; do \
		bin/epaxos experiment $$name --replicas 3,5 --out $(or $(OUT),bin/experiments)/$$run/$$name || exit 1; done; done
	for name in family conflict-rate; do for file in results.csv results.json report.html; do \
		cmp $(or $(OUT),bin/experiments)/first/$$name/$$file \
			$(or $(OUT),bin/experiments)/second/$$name/$$file || exit 1; done; done
	for rtt in sosp13 nsdi21; do bin/epaxos experiment conflict-rate --rtt $$rtt --protocols epaxos,multipaxos --warmup 2s \
		--conflicts 0,2,10,25,50,100 --zipf 0.5,0.7,0.9,0.99,1.2 --out $(or $(OUT),bin/experiments)/homes/$$rtt || exit 1; done
	bin/epaxos experiment moving-key --out $(or $(OUT),bin/experiments)/moving-key
	bin/epaxos experiment failover --conflicts 2,50,100 --out $(or $(OUT),bin/experiments)/failover
	for rate in 0 25; do bin/epaxos experiment slow-replica --protocols epaxos,multipaxos --conflicts $$rate \
		--out $(or $(OUT),bin/experiments)/slow-replica/$$rate || exit 1; done

experiments-real: build ## compare them on real replicas, too, in about 20 minutes: OUT= as above
	for run in "conflict-rate --replicas 3 --conflicts 0,2,10,25,50,100" "conflict-rate --replicas 5 --conflicts 0,2,10,25,50,100" \
		"family --replicas 3,5"; do bin/epaxos experiment $$run --mode both --load open:10 --warmup 2s --duration 10s \
		--protocols epaxos,basicpaxos,multipaxos,flexiblepaxos,fastpaxos \
		--out "$(or $(OUT),bin/experiments)/both/$$(echo $$run | tr -d , | tr ' ' -)" || exit 1; done
	bin/epaxos experiment failover --mode both --load open:30 --protocols epaxos,multipaxos --replicas 5 \
		--out $(or $(OUT),bin/experiments)/both/failover

cluster: build ## run three replicas in one process until you press Ctrl-C
	bin/epaxos demo --replicas 3 --rtt none --duration 1s --keep

endurance: ## run COMMANDS= writes, and print memory and disk usage every half million
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run TestEndurance ./server -args -commands=$(or $(COMMANDS),5000000)

locks: ## test locks and other recipes with many faults: SEED= runs one seed, RUNS= that many
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run 'TestRecipesUnderFaults$$' ./clients/recipes -args \
		$(if $(SEED),-seed=$(SEED)) $(if $(RUNS),-runs=$(RUNS))

compat-redis: ## test and measure the agent with Redis clients: SOURCE= of Redis 7.0 (apt-get source redis) adds its test suite
	npm --prefix verification/compat/testdata/node ci --silent --ignore-scripts
	.ci/must-test $(GO) -C verification/compat test -count=1 -timeout 30m -v -run 'Redis|Redsync' . -args -long -runs=10000 \
		$(if $(SOURCE),-redis-source=$(abspath $(SOURCE)))

compat-consul: ## run Patroni, Traefik and Consul's clients against the agent; requires patroni, postgresql and traefik
	.ci/must-test $(GO) -C verification/compat test -count=1 -timeout 30m -v -run Consul . -args -long

expiring: ## write KEYS= keys with a TTL, and print their memory and how long it takes to delete them
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run TestKeysExpire ./server -args -expiring=$(or $(KEYS),1000000)

once: ## check that increments take effect once while replicas are killed: LENGTH= of the run
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run TestIncrementsTakeEffectOnce ./server -args -duration=$(or $(LENGTH),30s)

counting: ## check the same on simulated clusters, with many faults: INCREMENTS=
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run TestCounting ./verification/sim -args \
		$(if $(CONTENDED),-contended) -increments=$(or $(INCREMENTS),2000000) $(if $(SEED),-seed=$(SEED))

watching: ## check that watches miss no change on simulated clusters, with many faults: RECONNECTS=
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run TestWatching ./verification/sim -args \
		-reconnects=$(or $(RECONNECTS),100000) $(if $(SEED),-seed=$(SEED))

soak: ## run the longest tests: many seeds, and ten million inputs for each fuzz target
	$(MAKE) sim RUNS=100000
	$(MAKE) schedules RUNS=100000
	$(MAKE) fuzz INPUTS=10000000

packages: export CGO_ENABLED = 0
packages: build ## build a .deb and an .rpm for this architecture: VERSION=; requires nfpm
	for shell in bash fish zsh; do bin/epaxos completion $$shell >bin/completion.$$shell || exit 1; done
	for kind in deb rpm; do GOARCH=$$($(GO) env GOARCH) VERSION=$(or $(VERSION),0.0.0) \
		nfpm package --config deploy/nfpm.yaml --packager $$kind --target bin || exit 1; done

clean: ## delete binaries, and cached test results and fuzz inputs
	rm -rf bin
	$(GO) clean -testcache -fuzzcache
