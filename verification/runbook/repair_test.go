package runbook

import (
	"fmt"
	"syscall"

	"github.com/stretchr/testify/require"
)

// The sections about repairs.

func undoDeletes(o *operator) {
	o.expect("epaxos access add bob --write shop/ && epaxos certificate issue --dir pki --user bob")
	o.expect("epaxos put shop/1 one && epaxos put shop/2 two")
	o.await("epaxos del --prefix shop/ --tls-cert pki/bob/cert.pem --tls-key pki/bob/key.pem")
	o.follow("epaxos history", "bob")
	const undo = "epaxos undo --prefix shop/ --since 1h --only-deletes --user bob"
	o.follow(undo, "shop/1")
	o.follow(undo + " --yes")
	o.expect("epaxos get shop/1", "one")

	o.expect("epaxos del --prefix shop/ --tls-cert pki/bob/cert.pem --tls-key pki/bob/key.pem && epaxos put shop/2 newer")
	o.followFails(undo+" --yes", 1, "shop/2")
	o.expect("epaxos get shop/2", "newer")
}

func eraseACustomer(o *operator) {
	o.expect("epaxos put customer/42/ann@example.com street && epaxos put customer/43/bob@example.com road")
	o.expect("epaxos put mail/failed/20300131T091500.000Z/0010/42/welcome ann@example.com")
	lima := o.machines["lima"]
	lima.stop()
	o.followFails("epaxos purge-history", 1, "lima", "purges when it is back")
	lima.start()
	o.awaitHealth()
	o.follow("epaxos purge-history", "all voters")
	o.follow("epaxos history", "gap")
	o.expect("epaxos history --prefix '' >history && grep bob@ history && ! grep ann@ history")
	o.expect("epaxos snapshot save after.snapshot && grep bob@ after.snapshot && ! grep ann@ after.snapshot")
}

func machineDied(o *operator) {
	lima := o.machines["lima"]
	lima.loseDisk()
	o.step("epaxos member replace").with("--timeout 4s").fails(3)
	o.expect("epaxos get colour", "blue")
	lima.start()
	o.follow("epaxos member replace", "lima was replaced")
	o.awaitHealth()
}

func runOnACopy(o *operator) {
	tokyo, lima := o.machines["tokyo"], o.machines["lima"]
	lima.stop()
	tokyo.stop()
	o.expect(fmt.Sprintf("cd %s && cp -a data copy && rm -r data && mv copy data; cd -", lima.terminal.dir))
	lima.start()
	o.step("epaxos check").reaches(1, "start tokyo")
	tokyo.start()
	o.step("epaxos check").reaches(0, "writes work")
	o.awaitHealth()
}

func emptyReplicaWaits(o *operator) {
	lima := o.machines["lima"]
	lima.loseDisk()
	lima.start()
	lima.awaitLog("member replace lima")
	o.followFails("epaxos form", 1, "the cluster exists already")
	o.expect("epaxos get colour", "blue")

	for _, m := range o.all() {
		m.loseDisk()
	}
	for _, m := range o.all() {
		m.start()
	}
	lima.awaitLog(o.quoted("no replica of --join is a member"))
	o.follow("epaxos form", "formed the cluster")
}

func writesAreBlocked(o *operator) {
	o.machines["tokyo"].kill()
	o.machines["lima"].kill()
	o.step("epaxos check").reaches(1, "writes are blocked")
	o.expect("epaxos get colour --consistency stale --replica 1", "blue")
	o.machines["tokyo"].start()
	o.await("epaxos put shape round")
}

// The learner perth has a write that paris, the only voter that is left, has missed.
func quorumIsLost(o *operator) {
	paris, tokyo, lima := o.machines["paris"], o.machines["tokyo"], o.machines["lima"]
	o.words["/var/lib/epaxos/abandoned"] = "abandoned"
	perth := o.newMachine("perth", "d.example")
	o.expect("epaxos certificate issue --dir pki --replica perth")
	perth.install("perth")
	perth.start()
	o.expect("epaxos member add perth --learner")
	paris.stop()
	o.await("epaxos put shape round")
	o.await("epaxos get shape --consistency stale --replica 4 --endpoint d.example:7400")
	perth.stop()

	pack := o.step("(umask 077; tar")
	for _, m := range []*machine{paris, perth} {
		pack.on(m).succeeds()
		o.expect("mv " + m.path("paris.tar") + " " + m.name + ".tar")
	}
	o.follow("for name in paris perth")
	merge := o.step("epaxos snapshot save last.snapshot")
	merge.with("--yes").fails(1, o.quoted("still has a quorum"))
	tokyo.loseDisk()
	merge.reaches(1, o.quoted("still running"))
	lima.kill()
	merge.succeeds("the directories of lima, tokyo are missing", "may be stale")

	for _, m := range []*machine{paris, lima} {
		o.step("mv /var/lib/epaxos/data").on(m).succeeds()
	}
	for _, m := range o.all() {
		m.start()
	}
	o.follow("epaxos form --restore", "may be stale", "restored")
	o.awaitHealth()
	o.expect("epaxos get shape", "round")
	perth.start()
	perth.awaitExit(6, "later lineage")
}

func writeIsSlow(o *operator) {
	o.expect("epaxos put hot 1")
	o.follow("epaxos slow --limit", "TIME STARTED REPLICA KEY QUEUE SYNC VOTES EXECUTE WHY")
	o.follow("epaxos explain hot")
	o.expect("epaxos access add shop --write shop/ && epaxos certificate issue --dir pki --user shop")
	o.step("epaxos slow --limit").with(asShop).reaches(1, "permission denied")
	o.step("epaxos explain hot").with(asShop).reaches(1, "permission denied")
}

// A reserve of more than half the free space has the same effect as a disk that has filled up.
func diskIsFull(o *operator) {
	o.expect("epaxos put shop/carts/1 book")
	var disk syscall.Statfs_t
	require.NoError(o.t, syscall.Statfs(o.terminal.dir, &disk))
	restartWith := func(reserve uint64) {
		for _, m := range o.all() {
			m.stop()
			m.set("EPAXOS_STORAGE_RESERVE_BYTES", fmt.Sprint(reserve))
			m.start()
		}
	}
	restartWith(disk.Bavail * uint64(disk.Bsize) * 6 / 10)
	o.step("epaxos check").reaches(1, "refused for lack of disk space on paris, tokyo and lima")
	o.await("epaxos put shop/carts/2 pen --timeout 1s 2>&1 | grep 'refused for lack of disk space'")
	o.follow("epaxos usage", "PREFIX KEYS BYTES CHANGES WRITTEN WRITER", "shop/carts/ 1 ")
	o.follow("epaxos del", "1 key deleted")
	restartWith(256 << 20)
	o.awaitHealth()
}

func replicaRefusesToStart(o *operator) {
	lima := o.machines["lima"]
	lima.stop()
	lima.install("tokyo")
	lima.start()
	lima.awaitExit(1, "belongs to")
	lima.install("lima")
	lima.start()
	o.awaitHealth()

	o.expect("epaxos member remove lima")
	lima.awaitExit(6, o.quoted("was removed from its cluster"))
	lima.start()
	lima.awaitExit(6, o.quoted("was removed from its cluster"))
}

// The program has no switch that makes it hang. A paused process is the nearest to that; cmd/epaxos/program and
// experiments/demo test a state machine that hangs.
func replicaHangs(o *operator) {
	tokyo, lima := o.machines["tokyo"], o.machines["lima"]
	lima.signal(syscall.SIGSTOP)
	o.expect("epaxos put shape round")
	tokyo.signal(syscall.SIGSTOP)
	o.step("epaxos status").reaches(4, "writes are blocked")
	tokyo.signal(syscall.SIGCONT)
	lima.kill()
	lima.start()
	o.step("epaxos status").reaches(0, "writes work: 3 of 3")
	o.awaitHealth()
}

func compareData(o *operator) {
	o.follow("epaxos snapshot create")
	o.step("epaxos check").reaches(0, "data ok equal on replicas [1 2 3]")
	o.machines["tokyo"].kill()
	o.machines["lima"].kill()
	o.step("epaxos snapshot create").with("--timeout 3s").fails(4)
}

func restoreABackup(o *operator) {
	o.expect("epaxos access add shop --write shop/ && epaxos certificate issue --dir pki --user shop")
	o.expect("epaxos snapshot save backup.snapshot && epaxos put shape round")
	o.followFails("epaxos form --restore", 1, "a restore never overwrites data")
	o.expect("epaxos get shape", "round")

	for _, m := range o.all() {
		m.loseDisk()
	}
	for _, m := range o.all() {
		m.start()
	}
	o.follow("epaxos form --restore", "restored")
	o.expect("! epaxos put shop/1 open --timeout 1s " + asShop)
	o.follow("epaxos access confirm")
	o.await("epaxos put shop/1 open " + asShop)
	o.expect("! epaxos get shape")
	o.awaitHealth()
}

func keyWasStolen(o *operator) {
	o.expect("epaxos access add shop --write shop/ && epaxos certificate issue --dir pki --user shop")
	o.follow("epaxos access remove")
	o.follow("epaxos access add")
	o.followFails("epaxos certificate issue --dir pki --user", 1, "exists")
	o.follow("mv pki/shop")
	o.follow("epaxos certificate issue --dir pki --user")
	o.expect("epaxos put shop/1 open " + asShop)
	o.expect("! epaxos put shop/1 stolen --tls-cert pki/shop.stolen/cert.pem --tls-key pki/shop.stolen/key.pem", "revoked")

	lima := o.machines["lima"]
	o.follow("epaxos member remove")
	o.follow("mv pki/lima")
	o.follow("epaxos certificate issue --dir pki --replica")
	lima.loseDisk()
	lima.start()
	lima.awaitLog("revoked")
	lima.kill()
	lima.install("lima")
	lima.start()
	o.follow("epaxos member add", "3 voters")
	o.awaitHealth()
}
