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

formats: ## let this release write a fixture: VERSION= is its version, such as 0.2; requires curl, jq, redis-cli and zip
	$(GO) build -o bin/writer ./verification/formats/writer
	verification/formats/create.sh bin/writer verification/formats/testdata/$(or $(VERSION),$(error VERSION is missing)).zip >/dev/null

clean: ## delete binaries, and cached test results and fuzz inputs
	rm -rf bin
	$(GO) clean -testcache -fuzzcache

##@ Check a change

check: ## run the linters, and check go.mod
	.ci/run check

test: ## run the quick tests
	$(GO) test ./...

long: ## run all tests, including the slower ones, in up to ten minutes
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
drill: ## with KEYS=, time each operation with this many small keys instead; DIR= keeps them, and STEPS= selects steps
	.ci/must-test $(GO) test -count=1 -timeout 0 -v ./verification/process $(if $(KEYS),$(size_drill),$(region_drill)) $(test_flags)

region_drill = -run TestDrill -args -drill=2048
size_drill = -run 'TestSize/($(STEPS))' -args -size-keys=$(KEYS) $(if $(DIR),-size-dir=$(abspath $(DIR)))

journey: ## form, heal, grow, upgrade and restore a cluster under load: 2 minutes; needs openssl, and root or "unshare -r"
	.ci/must-test $(GO) test -count=1 -v -run TestJourney ./verification/process -args -journey $(test_flags)

upgrade: ## upgrade three replicas of commit 82c05b3e under load, with old and new clients; needs the history of git
	.ci/must-test $(GO) test -count=1 -v -run TestUpgrade ./verification/upgrade -args -from=82c05b3e

chart: ## install the Helm chart on a real control plane, with pods as processes; needs root: see verification/kubernetes
	.ci/must-test $(GO) test -count=1 -timeout 30m -v -exec 'unshare --net --pid --kill-child --mount-proc' \
		./verification/kubernetes -args -chart $(FLAGS)

campaign: ## run one long test; NAME= is one of:
	$(if $(campaign.$(NAME)),,$(error NAME must be one of the campaigns that "make" lists))
	LONG=1 .ci/must-test $(GO) test -count=1 -timeout 0 -v $(campaign.$(NAME)) $(test_flags)

campaign.schedules = ./epaxos -run 'TestRandomSchedules' -args ## random schedules of the protocol core
campaign.explore = ./epaxos -run 'TestExplore' -args -explore=r1,early,three,five,r2 ## all schedules of small clusters
campaign.anchor = ./epaxos -run 'TestExplore' -args -explore=anchor ## all schedules of two commands with an anchor, a crash and a recovery
campaign.deputy = ./epaxos -run 'TestExplore$$' -args -explore=deputy ## all schedules of five voters with a deputy, from chosen states
campaign.spec = ./verification/spec -args -all ## the rules of consensus in Promela, and each rule removed; requires spin and a C compiler
campaign.model = ./verification/model -args -huge ## all orders of three commands in an abstract model
campaign.baselines = ./verification/sim -run 'TestBaselines' -args ## simulated clusters with the other protocols
campaign.counting = ./verification/sim -run 'TestIncrementsApplyOnce' -args -increments=2000000 ## increments take effect once in simulated clusters
campaign.watching = ./verification/sim -run 'TestWatchesMissNoChange' -args -reconnects=100000 ## watches miss no change in simulated clusters
campaign.locks = ./clients/recipes -run 'TestRecipesUnderFaults' -args ## locks and other recipes with many faults
campaign.jobs = ./clients/recipes -run 'TestKilledWorkers' -args -jobs=10000 ## workers finish each job while they are killed and cut off
campaign.undo = ./verification/undo -run 'TestRandomUndo' -args -runs=1000 ## random undos of an application's requests agree with a model
campaign.erasure = ./cmd/epaxos/internal/erasure -run 'TestTwins' -args -runs=200 ## a purge erases what it names, and nothing else, in all interfaces
campaign.product = ./verification/product -run 'TestFeaturesWithActs' -args -runs=500 ## all features keep their promises while an operator acts at random
campaign.flips = ./storage/diskstore -run 'TestFlipped' -args -runs=200 ## flipped bits in each kind of file
campaign.damage = ./storage/diskstore -run 'TestDamageOfARunningStore' -args -runs=100 ## damaged pages and bits of a running store
campaign.once = ./server -run 'TestIncrementsTakeEffectOnce' -args -duration=30s ## increments take effect once while replicas are killed
campaign.expiring = ./server -run 'TestKeysExpire' -args -expiring=1000000 ## memory and time for keys with a TTL
campaign.endurance = ./server -run 'TestEndurance' -args -commands=5000000 ## memory and disk usage during millions of writes
campaign.robustness = ./verification/process -run 'TestScenarios' -args -robustness -seed=$$(date +%s) ## real processes in all scenarios, with a new seed
campaign.disaster = ./verification/process -run 'TestThreeOfFiveAreDestroyed' -args -disasters=20 ## a merge keeps all that two of five real voters have executed
campaign.merge = ./verification/process -run 'TestMergeOfManyKeys' -args -merge-keys=1000000 ## time and memory of a merge of two directories
campaign.failover = ./verification/process -run 'TestHomeFails' -args -failover=5s ## what clients notice when a real process fails
campaign.local-reads = ./verification/process -run 'TestLocalReadTimes' -args -local-reads=6s ## times of reads and writes with local readers in five regions; needs root or "unshare -r"
campaign.overload = ./verification/process -run 'TestOverload' -args -overload=30s ## what a heavy user does to a light one, in twelve workloads on real processes; one needs root or "unshare -r"
campaign.sick-regions = ./server/servertest -run 'SickAnchor|AnchorStays' -args -sick-regions ## five real voters in virtual time: an anchor with loss or delay, and an hour of usual trouble
campaign.resize = ./verification/process -run 'TestResizeUnderLoad|TestCatchUp' -args -ops-per-step=5000 ## grow real processes to seven replicas and back under load

##@ Measure and demonstrate

bench: ## run the benchmarks: PACKAGES= selects packages
	$(GO) test -run '^$$' -bench . -benchmem $(PACKAGES)

ETCD ?= $(or $(shell command -v etcd),bin/etcd)

bin/etcd: experiments/compare/go.mod
	CGO_ENABLED=0 $(GO) -C experiments/compare build -o ../../$@ go.etcd.io/etcd/server/v3

NATS ?= $(or $(shell command -v nats-server),bin/nats-server)

bin/nats-server: experiments/compare/go.mod
	CGO_ENABLED=0 $(GO) -C experiments/compare build -o ../../$@ github.com/nats-io/nats-server/v2

interfaces: ## time a get and a put through each interface, and a backup and its restore: KEYS= in the store, default 100000
	$(GO) test -run '^$$' -bench Interfaces -benchtime 1x -timeout 0 ./verification/process -args -keys=$(or $(KEYS),100000)

baseline: ## compare rates with another epaxos, also with cold tables: PROGRAM= is its path, KEYS= in the store; needs root
	.ci/must-test $(GO) test -count=1 -timeout 0 -v -run TestBaseline ./verification/process -args \
		-baseline=$(abspath $(or $(PROGRAM),$(error PROGRAM is missing))) -size-keys=$(or $(KEYS),100000)

compare: build $(ETCD) $(NATS) ## compare with etcd and NATS: ETCD= and NATS= are their programs, FLAGS= changes the loads; needs strace, and root or "unshare -r"
	rm -rf bin/compare
	$(GO) -C experiments/compare run . -epaxos ../../bin/epaxos -etcd $(abspath $(ETCD)) -nats $(abspath $(NATS)) \
		-dir ../../bin/compare $(FLAGS)

results = $(or $(OUT),bin/experiments)

experiments: build ## run the simulations of docs/experiments.md, in a few minutes: OUT= is the directory for the results
	for name in conflict-rate workloads read-modify-write family failover hot-key moving-key slow-replica loss outages; do \
		bin/epaxos experiment $$name --out $(results)/$$name || exit 1; done

real_flags = --mode both --check --load open:20 --warmup 2s --duration 5s

experiments-real: build ## fail if simulated and real replicas have different medians, in under five minutes: OUT= as above
	bin/epaxos experiment workloads $(real_flags) --out $(results)/real/workloads
	bin/epaxos experiment conflict-rate $(real_flags) --protocols epaxos,epaxos-plain --conflicts 10,100 --writes 50 \
		--out $(results)/real/conflict-rate

plots: build ## draw the plots in docs/images again, in a few minutes; the last one has the needs of "make compare"
	for name in conflict-rate workloads read-modify-write; do \
		bin/epaxos experiment $$name --out $(results)/$$name && cp $(results)/$$name/*.svg docs/images || exit 1; done
	$(MAKE) compare FLAGS='-plot $(CURDIR)/docs/images/region-fails.svg'

demo: ## run a cluster with load in one process, for ten seconds
	$(GO) run ./cmd/epaxos demo --duration 10s --verify

demo-image: ## take docs/images/demo.png again; requires chromium
	.ci/must-test $(GO) test -count=1 -v -run TestScreenshot ./experiments/demo -args -screenshot=$(abspath docs/images/demo.png)

cluster: build ## run three replicas in one process until you press Ctrl-C
	bin/epaxos demo --replicas 3 --rtt none --clients 0 --keep
