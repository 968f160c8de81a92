# Run "make" to list the targets, and "make check test" before each commit.

GO       ?= go
INPUTS   ?= 200000
PACKAGES ?= ./...

# The flags of a test follow -args, because go test has some with the same names.
test_flags = $(if $(SEED),-seed=$(SEED)) $(if $(RUNS),-runs=$(RUNS)) $(FLAGS)

.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' Makefile)

help:
	@awk -F '(:| =).*## ' '/^##@ / { printf "\n%s\n", substr($$0, 5) } \
		/^[a-z.-]+(:| =).*## / { sub(/^campaign\./, "  ", $$1); printf "  %-17s %s\n", $$1, $$2 }' Makefile

##@ Build

build: ## build bin/epaxos
	$(GO) build -o bin/epaxos ./cmd/epaxos

snapshot: ## build the archives, packages and checksums of a release in bin/release; requires goreleaser
	goreleaser release --snapshot --clean

formats: ## keep a data directory and a backup of a new release as test data: VERSION= is its version, such as 0.2
	.ci/must-test $(GO) test -count=1 -v -run TestCreateData ./verification/formats -args -version=$(VERSION)

clean: ## delete binaries, and cached test results and fuzz inputs
	rm -rf bin
	$(GO) clean -testcache -fuzzcache

##@ Check a change

check: ## run the linters, and check go.mod
	.ci/run check

test: ## run the quick tests
	$(GO) test ./...

long: ## run all tests, including the slower ones, in about three minutes
	.ci/run test

race: ## run the tests with the race detector
	.ci/run race

golden: ## update golden files, test scripts and docs/configuration.md; review the diff
	UPDATE_GOLDEN=1 $(GO) test -count=1 -skip 'TestRandomSchedules|TestExplore' $$(grep -rl UPDATE_GOLDEN --include='*_test.go' . | xargs -n1 dirname | sort -u)

##@ Search for bugs: SEED= is the first seed, RUNS= the number of seeds, and FLAGS= has further flags of the test

sim: ## simulate clusters; SEED= alone runs one seed with its trace
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run 'TestSeeds$$' ./verification/sim -args \
		$(if $(SEED),$(if $(RUNS),,-runs=1 -trace)) $(test_flags)

mutants: ## check that the tests find each planted bug: MUTANTS= is a regular expression for their names
	$(GO) run ./verification/mutants -v $(if $(MUTANTS),-run '$(MUTANTS)')

coverage: ## measure how much of the core the simulator covers: RUNS= seeds, default 400
	.ci/coverage $(or $(RUNS),400) 95

fuzz: ## run all fuzz targets, with INPUTS= inputs each
	FUZZ_RUNS=$(INPUTS) .ci/run fuzz

compat-redis: ## test and measure the agent with Redis clients: SOURCE= of Redis 7.0 (apt-get source redis) adds its test suite
	npm --prefix verification/compat/testdata/node ci --silent --ignore-scripts
	.ci/must-test $(GO) -C verification/compat test -count=1 -timeout 30m -v -run 'Redis|Redsync' . -args -long -runs=10000 \
		$(if $(SOURCE),-redis-source=$(abspath $(SOURCE)))

compat-consul: ## run Consul's clients against agents in three regions; requires patroni, postgresql, traefik, vault and tofu
	.ci/must-test $(GO) -C verification/compat test -count=1 -timeout 30m -v -run Consul . -args -long

soak: ## run the longest tests: many seeds, and ten million inputs for each fuzz target
	$(MAKE) sim RUNS=100000
	$(MAKE) campaign NAME=schedules RUNS=100000
	$(MAKE) fuzz INPUTS=10000000

drill: ## let regions fail for a long time under load, with 2 GiB of data: 25 minutes; needs root or "unshare -r"
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run TestDrill ./verification/process -args -drill=2048 $(test_flags)

journey: ## form, heal, grow, upgrade and restore a cluster under load: 2 minutes; needs openssl, and root or "unshare -r"
	.ci/must-test $(GO) test -count=1 -v -run TestJourney ./verification/process -args -journey $(test_flags)

chart: ## install the Helm chart on a real control plane, with pods as processes; needs root: see verification/kubernetes
	.ci/must-test $(GO) test -count=1 -timeout 30m -v -exec 'unshare --net --pid --kill-child --mount-proc' \
		./verification/kubernetes -args -chart $(FLAGS)

campaign: ## run one long test; NAME= is one of:
	$(if $(campaign.$(NAME)),,$(error NAME must be one of the campaigns that "make" lists))
	LONG=1 .ci/must-test $(GO) test -count=1 -timeout 0 -v $(campaign.$(NAME)) $(test_flags)

campaign.schedules = ./epaxos -run 'TestRandomSchedules' -args ## random schedules of the protocol core
campaign.explore = ./epaxos -run 'TestExplore' -args -explore=r1,three,five,r2 ## all schedules of small clusters
campaign.baselines = ./verification/sim -run 'TestBaselines' -args ## simulated clusters with the other protocols
campaign.counting = ./verification/sim -run 'TestIncrementsApplyOnce' -args -increments=2000000 ## increments take effect once in simulated clusters
campaign.watching = ./verification/sim -run 'TestWatchesMissNoChange' -args -reconnects=100000 ## watches miss no change in simulated clusters
campaign.locks = ./clients/recipes -run 'TestRecipesUnderFaults' -args ## locks and other recipes with many faults
campaign.flips = ./storage/diskstore -run 'TestFlipped' -args -runs=200 ## flipped bits in each kind of file
campaign.once = ./server -run 'TestIncrementsTakeEffectOnce' -args -duration=30s ## increments take effect once while replicas are killed
campaign.expiring = ./server -run 'TestKeysExpire' -args -expiring=1000000 ## memory and time for keys with a TTL
campaign.endurance = ./server -run 'TestEndurance' -args -commands=5000000 ## memory and disk usage during millions of writes
campaign.robustness = ./verification/process -run 'TestScenarios' -args -robustness -seed=$$(date +%s) ## real processes in all scenarios, with a new seed
campaign.failover = ./verification/process -run 'TestHomeFails' -args -failover=5s ## what clients notice when a real process fails
campaign.local-reads = ./verification/process -run 'TestLocalReadTimes' -args -local-reads=6s ## times of reads and writes with local readers in five regions; needs root or "unshare -r"
campaign.isolation = ./verification/process -run 'TestIsolation' -args -isolation=10s ## what one user can do to another one, and to the memory of real processes
campaign.resize = ./verification/process -run 'TestResizeUnderLoad|TestCatchUp' -args -ops-per-step=5000 ## grow real processes to seven replicas and back under load

##@ Measure and demonstrate

bench: ## run the benchmarks: PACKAGES= selects packages
	$(GO) test -run '^$$' -bench . -benchmem $(PACKAGES)

compare: build ## compare with etcd: ETCD= is its program, FLAGS= changes the scenarios; needs root or "unshare -r"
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

demo: ## run a cluster with load in one process, for ten seconds
	$(GO) run ./cmd/epaxos demo --duration 10s --verify

demo-image: ## take docs/images/demo.png again; requires chromium
	.ci/must-test $(GO) test -count=1 -v -run TestScreenshot ./experiments/demo -args -screenshot=$(abspath docs/images/demo.png)

cluster: build ## run three replicas in one process until you press Ctrl-C
	bin/epaxos demo --replicas 3 --rtt none --clients 0 --keep
