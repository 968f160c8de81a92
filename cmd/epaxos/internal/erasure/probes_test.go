package erasure

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent/httpapi"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/wire"
)

// The requests that read. Each runs as each user, and again after a restore.

// past is what a twin has kept from before the purge.
type past struct {
	tokens    map[string]clients.WatchToken // from before all steps, by the prefix of a scope
	snapshots map[string]clients.SnapshotID // from after them, by user
	requests  []sentRequest
	leases    []clients.LeaseID
	jobs      int // how many have got a time
	round     int // of twin.converge
}

type sentRequest struct {
	id   clients.RequestID
	user string
}

func (p *past) endValue() []byte { return fmt.Append(nil, "the-end-of-round-", p.round, "!") }

// scope is the keys that a probe reads.
type scope struct {
	name, prefix string
	hasVictim    bool
}

func (s scope) endKey() string { return s.prefix + "~end" }

func (w *twin) scopes() []scope {
	return []scope{{"shop", shopPrefix, true}, {"partner", w.partner.prefix(), false}, {"bystander", w.bystander.prefix(), false}}
}

func (w *twin) rememberBeginning() {
	w.past.tokens = map[string]clients.WatchToken{}
	for _, s := range w.scopes() {
		w.past.tokens[s.prefix] = must(w.admin().Watch(w.Context(), clients.Prefix(s.prefix)))(w).Token()
	}
}

func (w *twin) rememberSnapshots() {
	w.past.snapshots = map[string]clients.SnapshotID{}
	for _, user := range userNames {
		w.past.snapshots[user] = must(w.clients[user].CreateSnapshot(w.Context(), time.Hour))(w).ID()
	}
}

// probe is one way to look at a cluster.
type probe struct {
	name     string
	kinds    string // the constants of package wire for the requests that it sends
	reach    reach
	likeness likeness
	// pastLikeness is set if the probe reads the past. It replaces likeness where the scope has the victim.
	pastLikeness likeness
	ask          func(*viewpoint) string
}

// reach says how often a probe runs for each user.
type reach uint8

const (
	once       reach = 0
	eachScope  reach = 1 << iota
	eachVoter        // otherwise, it runs at the voter of the user
	eachMember       // includes the learner
	adminOnly        // the administrator sees the most
)

// viewpoint is one run of a probe.
type viewpoint struct {
	*twin
	scope
	user   string
	member *member
	client *clients.Client
}

func (v *viewpoint) span() clients.Span { return clients.Prefix(v.prefix) }

// snapshot returns the user's snapshot from before the purge.
func (v *viewpoint) snapshot() clients.SnapshotID { return v.past.snapshots[v.user] }

var probes = []probe{
	{"range", "RequestRead OpRange", eachMember, equal, 0, func(v *viewpoint) string {
		return describePage(v.client.Range(v.Context(), v.span(), clients.Stale, clients.AtReplica(v.member.id)))
	}},
	{"get", "OpGet", eachMember, equal, 0, func(v *viewpoint) string {
		return describeResult(v.client.Get(v.Context(), v.victim.consulKey(), clients.Stale, clients.AtReplica(v.member.id)))
	}},
	{"history", "RequestHistory", eachScope, sameLines, otherLines, history},
	{"watch", "RequestWatch", eachScope, sameLines, unrelated, watch},
	{"undo", "", eachScope, sameLines, unrelated, planUndo},
	{"older snapshot", "RequestExtendSnapshot", eachScope | eachVoter, equal, unrelated, func(v *viewpoint) string {
		snapshot := v.client.OpenSnapshot(v.snapshot())
		_ = snapshot.Extend(v.Context(), time.Hour) // it fails after a restore
		return describePage(snapshot.Range(v.Context(), v.span(), clients.AtReplica(v.member.id)))
	}},
	{"older snapshot of jobs", "OpGetJob", once, equal, unrelated, jobsAtSnapshot},
	{"backup of an older snapshot", "", adminOnly, equal, unrelated, func(v *viewpoint) string {
		var file bytes.Buffer
		err := v.client.OpenSnapshot(v.snapshot()).Save(v.Context(), &file)
		return fmt.Sprint(file.String(), err)
	}},
	{"backup", "RequestControl ControlSnapshot RequestSnapshotPart ControlBackup", adminOnly | eachVoter, sameLines, 0, saveBackup},
	{"stale backup", "RequestStaleBackupPart", adminOnly | eachMember, sameLines, 0, func(v *viewpoint) string {
		var file bytes.Buffer
		require.NoError(v, v.client.Admin().SaveStaleBackup(v.Context(), &file, v.member.id))
		return v.describeBackup(file.Bytes())
	}},
	{"jobs", "OpListJobs", once, equal, 0, listJobs},
	{"leases", "SessionInspect", once, equal, 0, inspectLeases},
	{"users", "ControlUser ControlConfirmUsers", once, equal, 0, func(v *viewpoint) string {
		return fmt.Sprint(v.client.Admin().ConfirmUsers(v.Context()))
	}},
	{"load", "RequestStatus RequestSlowLog RequestInFlight RequestListSessions", eachMember, unrelated, 0, inspectLoad},
	{"pages of a replica", "", adminOnly | eachMember, unrelated, 0, readPages},

	{"HTTP range", "", eachScope, equal, 0, func(v *viewpoint) string {
		return v.post(v.user, "range", `{"prefix": %q}`, v.prefix) + v.post(v.user, "get", `{"key": %q}`, sharedKey)
	}},
	{"HTTP history", "", eachScope, sameLines, unrelated, func(v *viewpoint) string {
		return v.post(v.user, "history", `{"prefix": %q}`, v.prefix)
	}},
	{"HTTP watch", "", eachScope, sameLines, unrelated, watchOverHTTP},
	{"HTTP older snapshot", "", eachScope, equal, unrelated, func(v *viewpoint) string {
		return v.post(v.user, "range?snapshot="+url.QueryEscape(v.snapshot().String()), `{"prefix": %q}`, v.prefix)
	}},
	{"HTTP new snapshot", "", once, equal, 0, readNewSnapshot},
	{"HTTP failed jobs", "", once, equal, 0, func(v *viewpoint) string {
		return v.post(v.user, "job/failed", `{"queue": %q}`, mailQueue)
	}},
	{"Redis", "", once, equal, 0, readWithRedis},
	{"Consul keys", "", once, equal, 0, func(v *viewpoint) string {
		return v.sendConsul(v.user, http.MethodGet, "kv/"+shopPrefix+"c?recurse", "")
	}},
	{"Consul sessions", "", once, unrelated, 0, readConsulSessions},

	commandProbe(adminOnly, equal, 0, "range --prefix PREFIX --all --keys-only -o raw"),
	commandProbe(eachScope, sameLines, unrelated, "history --prefix PREFIX"),
	commandProbe(adminOnly, unrelated, unrelated, "undo --prefix PREFIX --since 1h"),
	commandProbe(adminOnly, unrelated, unrelated, "range --prefix PREFIX --snapshot SNAPSHOT -o raw"),
	commandProbe(adminOnly, unrelated, 0, "watch --prefix PREFIX --token TOKEN --count 1"),
	commandProbe(adminOnly, unrelated, 0, "job list "+mailQueue),
	commandProbe(adminOnly, unrelated, 0, "usage"),
	commandProbe(adminOnly, unrelated, 0, "snapshot save -"),
}

// commandProbe returns a probe that runs a command line.
func commandProbe(reach reach, likeness, pastLikeness likeness, line string) probe {
	return probe{line, "", reach, likeness, pastLikeness, func(v *viewpoint) string {
		token := v.past.tokens[v.prefix].String()
		filled := strings.NewReplacer("PREFIX", v.prefix, "SNAPSHOT", v.snapshot().String(), "TOKEN", token).Replace(line)
		return v.commandLine(v.user, strings.Fields(filled)...)
	}}
}

// probeAll runs each probe from each of its viewpoints, and repeats the writes.
func (w *twin) probeAll() {
	w.converge()
	for _, p := range probes {
		for _, v := range w.viewpoints(p.reach) {
			o := observation{label: fmt.Sprintf("%s of %s as %s at %d", p.name, v.name, v.user, v.member.id), likeness: p.likeness}
			o.response = p.ask(v)
			if p.pastLikeness != 0 && v.hasVictim && w.phase != "restored" {
				o.likeness, o.mustShow = p.pastLikeness, true
			}
			w.observe(o)
		}
	}
	w.settleRequests()
	for _, r := range w.retries {
		w.observe(observation{label: r.label, response: r.send(), isResult: w.phase != "restored"})
	}
}

// viewpoints returns the runs of a probe. All users read the whole shop. To keep a seed short, one random user reads
// each of the smaller scopes, and these are left out after the restore, which has no past.
func (w *twin) viewpoints(r reach) (all []*viewpoint) {
	for i, s := range w.scopes() {
		if i > 0 && (r&eachScope == 0 || w.phase == "restored") {
			break
		}
		for j, m := range w.members {
			users := userNames
			switch {
			case j > 0 && r&eachMember == 0 && (r&eachVoter == 0 || !m.isVoter):
				continue
			case r&adminOnly != 0:
				users = []string{adminUser}
			case i > 0:
				users = []string{userNames[w.rand.IntN(len(userNames))]}
			}
			for _, user := range users {
				all = append(all, &viewpoint{twin: w, scope: s, user: user, member: m, client: w.clients[user]})
			}
		}
	}
	return all
}

// settleRequests asks for the result of each request in a session. Only the user who has sent it may get it.
func (w *twin) settleRequests() {
	for _, sent := range w.past.requests {
		for _, user := range userNames {
			resolution, err := w.clients[user].Outcome(w.Context(), sent.id)
			w.observe(observation{
				label: "settle as " + user, response: fmt.Sprintf("%v %q %v", resolution.Outcome, resolution.Result, err),
				isResult: user == sent.user && w.phase != "restored",
			})
		}
	}
	w.observe(observation{label: "HTTP settle", response: w.post(readerUser, "session/settle", `{"request": %q}`, w.past.requests[0].id)})
}

func describePage(page clients.Page, err error) string {
	var text strings.Builder
	for _, pair := range page.Pairs {
		fmt.Fprintf(&text, "%q %d %q\n", pair.Key, pair.Version, withoutLockHolder(pair.Key, pair.Value))
	}
	return fmt.Sprint(text.String(), page.Next, err)
}

// withoutLockHolder returns a value without the binary ID of a lease, which no mask would find.
func withoutLockHolder(key string, value []byte) []byte {
	const consulHeaderBytes = 41
	if strings.Contains(key, "\x00") {
		return nil
	}
	if bytes.HasPrefix(value, []byte("\xff\xffconsul")) {
		return value[consulHeaderBytes:]
	}
	return value
}

// describeAll returns a line for each element of a sequence, and its error.
func describeAll[T any](all iter.Seq2[T, error], describe func(T) string) string {
	var text strings.Builder
	for one, err := range all {
		if err != nil {
			return fmt.Sprintln(text.String(), err)
		}
		text.WriteString(describe(one) + "\n")
	}
	return text.String()
}

func describeValue(key string, value *clients.HistoryValue) string {
	if value == nil {
		return "-"
	}
	return fmt.Sprintf("%d %q", value.Version, withoutLockHolder(key, value.Value))
}

func history(v *viewpoint) string {
	return describeAll(v.client.History(v.Context(), v.span(), time.Time{}), func(c clients.Change) string {
		return fmt.Sprintf("%v %q %s %s %d %s %s", c.Type, c.Key, c.User, c.Command, c.Version,
			describeValue(c.Key, c.Old), describeValue(c.Key, c.New))
	})
}

// watch continues a watch from before all steps, up to the last write.
func watch(v *viewpoint) string {
	ctx, cancel := context.WithTimeout(v.Context(), patience)
	defer cancel()
	w := must(v.client.Watch(ctx, v.span(), clients.FromToken(v.past.tokens[v.prefix])))(v)
	var text strings.Builder
	for {
		e := must(w.Next(ctx))(v)
		fmt.Fprintf(&text, "%v %q %d %q\n", e.Type, e.Key, e.Version, e.Value)
		if e.Key == v.endKey() && bytes.Equal(e.Value, v.past.endValue()) {
			return text.String()
		}
	}
}

func watchOverHTTP(v *viewpoint) string {
	ctx, cancel := context.WithTimeout(v.Context(), patience)
	defer cancel()
	query := url.Values{"prefix": {v.prefix}, "token": {v.past.tokens[v.prefix].String()}}
	response := v.beginHTTP(ctx, v.user, http.MethodGet, httpapi.Prefix+"v1/watch?"+query.Encode(), "", "")
	defer response.Body.Close()
	var text strings.Builder
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		line := lines.Text()
		if strings.HasPrefix(line, "data:") || v.victim.isIn(line) {
			text.WriteString(line + "\n")
		}
		if strings.Contains(line, v.endKey()) && strings.Contains(line, string(v.past.endValue())) {
			return text.String()
		}
	}
	v.Fatalf("the watch has ended early:\n%s", &text)
	return ""
}

// planUndo leaves out what happens to the keys of the partner, whose requests may have changed purged keys, too.
func planUndo(v *viewpoint) string {
	undo, err := v.client.PlanUndo(v.Context(), v.span(), clients.Selection{})
	if err != nil {
		return err.Error()
	}
	defer undo.Close()
	var text strings.Builder
	for _, s := range undo.Steps() {
		line := fmt.Sprintf("%v %q %s %s %s\n", s.Action, s.Key, describeValue(s.Key, s.Old), describeValue(s.Key, s.New), s.Reason)
		if v.name != "partner" || v.isPurged && v.victim.isIn(line) {
			text.WriteString(line)
		}
	}
	return text.String()
}

func jobsAtSnapshot(v *viewpoint) string {
	snapshot := v.client.OpenSnapshot(v.snapshot())
	return describeAll(snapshot.Scan(v.Context(), clients.Prefix(mailQueue+"/")), func(pair clients.Pair) string {
		job, err := v.client.Begin(v.Context(), clients.OpGetJob(pair.Key), snapshot).Wait()
		return fmt.Sprint(pair.Key, job.Job.Reason, err)
	})
}

func saveBackup(v *viewpoint) string {
	ctx := v.Context()
	snapshot := must(v.client.CreateSnapshot(ctx, patience))(v)
	var file bytes.Buffer
	require.NoError(v, snapshot.Save(ctx, &file, clients.AtReplica(v.member.id)))
	require.NoError(v, snapshot.Release(ctx))
	require.NoError(v, v.client.Admin().RecordBackup(ctx))
	return v.describeBackup(file.Bytes())
}

// describeBackup returns a line for each entry. So a hash of a name is a difference between the twins, too.
func (v *viewpoint) describeBackup(file []byte) string {
	if v.victim.isIn(string(file)) {
		return string(file)
	}
	var text strings.Builder
	must(backup.CheckRestorable(bytes.NewReader(file), func(part *wire.SnapshotPart) error {
		for _, e := range part.Entries {
			switch space, key := epaxos.Space(e.Key[0]), string(e.Key[1:]); space {
			case epaxos.SpaceState:
				if !strings.HasPrefix(key, ".consul/") { // the sessions have random IDs
					fmt.Fprintf(&text, "key %q %q\n", key, withoutLockHolder(key, must(kv.ParseSaved(e.Value))(v).Value))
				}
			case epaxos.SpaceControl, epaxos.SpaceTombstones:
				fmt.Fprintf(&text, "space %d: %q\n", space, key)
			default: // the key has an ID or a time
				fmt.Fprintf(&text, "space %d: %d bytes\n", space, len(key))
			}
		}
		return nil
	}))(v)
	return text.String()
}

func listJobs(v *viewpoint) string {
	describe := func(j *recipes.Job) string { return fmt.Sprintf("%s %d %q %q", j.ID, j.Attempt, j.Payload, j.Reason) }
	mail := recipes.NewJobQueue(mailQueue)
	return describeAll(mail.Waiting(v.Context(), v.client), describe) + describeAll(mail.Failed(v.Context(), v.client, nil), describe) +
		describeAll(recipes.NewJobQueue(digestQueue).Waiting(v.Context(), v.client), describe)
}

// inspectLeases also cleans the lists of the leases, so it must come after the backups.
func inspectLeases(v *viewpoint) string {
	var text strings.Builder
	for _, lease := range v.past.leases {
		info, err := v.client.LeaseInfo(v.Context(), lease)
		fmt.Fprintln(&text, info.Keys, err)
	}
	return text.String()
}

func inspectLoad(v *viewpoint) string {
	ctx, admin := v.Context(), v.client.Admin()
	status, statusErr := admin.Status(ctx, v.member.id)
	slow, slowErr := admin.SlowWrites(ctx, v.member.id)
	inFlight, inFlightErr := admin.InFlight(ctx, v.member.id, sharedKey)
	return fmt.Sprint(status, statusErr, slow, slowErr, inFlight, inFlightErr,
		describeAll(admin.Sessions(ctx), func(s clients.SessionInfo) string { return fmt.Sprint(s) }),
		describeAll(v.client.Leases(ctx), func(l clients.LeaseInfo) string { return fmt.Sprint(l) }))
}

// readPages reads each path of a replica's own HTTP server. Profiles show the memory of the process, like a disk.
func readPages(v *viewpoint) string {
	var text strings.Builder
	for _, path := range replicaPaths() {
		recorder := httptest.NewRecorder()
		v.member.pages.ServeHTTP(recorder, httptest.NewRequest(http.MethodGet, "http://localhost"+path+"?verbose&key="+sharedKey, nil))
		require.NotEqual(v, http.StatusNotFound, recorder.Code, path)
		text.Write(recorder.Body.Bytes())
	}
	return text.String()
}

func readNewSnapshot(v *viewpoint) string {
	created := v.post(v.user, "snapshot/create", `{"ttl_s": 60}`)
	id := (&visit{twin: v.twin}).field(created, "snapshot")
	defer v.post(v.user, "snapshot/release", `{"snapshot": %q}`, id)
	return v.post(v.user, "range?snapshot="+url.QueryEscape(id), `{"prefix": %q, "keys_only": true}`, v.prefix)
}

func readWithRedis(v *viewpoint) string {
	return v.sendRedis(v.user, "KEYS", "*") + v.sendRedis(v.user, "SCAN", 0, "COUNT", 1000) + v.sendRedis(v.user, "DBSIZE") +
		v.sendRedis(v.user, "EVAL_RO", "return redis.call('get', KEYS[1])", 1, v.victim.id())
}

func readConsulSessions(v *viewpoint) string {
	var text strings.Builder
	for _, path := range []string{"session/list", "session/node/any", "agent/self", "status/leader"} {
		text.WriteString(v.sendConsul(v.user, http.MethodGet, path, ""))
	}
	return text.String()
}
