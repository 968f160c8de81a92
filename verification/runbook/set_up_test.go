package runbook

// The sections about setting up and maintaining a cluster.

func startACluster(o *operator) {
	o.startReplicas()
	lima := o.machines["lima"]
	lima.kill()
	o.step("epaxos form").with("--timeout 1s").reaches(3, lima.addr)
	o.step("epaxos check").with("--timeout 1s").reaches(4, "the replica says")
	lima.start()
	o.formCluster()
	o.follow("epaxos form", "nothing was changed")
}

func monitorIt(o *operator) {
	o.words["127.0.0.1:7400"] = o.machines["paris"].addr
	o.step("epaxos status").reaches(0, "writes work: 3 of 3")
	o.step("epaxos check").reaches(0, "writes ok")
	o.step("epaxos check -o json").reaches(0, `"ok": true`)
	o.step("curl").reaches(0, "[+]serving ok")

	o.machines["tokyo"].kill()
	o.machines["lima"].kill()
	o.step("curl").reaches(22, "503")
	o.followFails("epaxos check -o json", 1, `"ok": false`, `"writes": "blocked"`)
}

// asShop are the flags of the user shop.
const asShop = "--tls-cert pki/shop/cert.pem --tls-key pki/shop/key.pem"

func giveAccess(o *operator) {
	o.follow("epaxos access add shop --write shop/ --read")
	o.follow("epaxos certificate issue")
	o.await("epaxos put shop/1 open " + asShop)
	o.expect("epaxos range --prefix config/ " + asShop)
	o.step("epaxos access add shop --write shop/ --quota").with(asShop).fails(1, "permission denied")
	o.follow("epaxos access list", `"config/"`, "10GiB")
	o.follow("epaxos access add shop --write shop/ --quota")
	o.expect("! epaxos range --prefix config/ " + asShop)
	o.follow("epaxos access remove")
	o.expect("! epaxos put shop/1 closed --timeout 2s " + asShop)
}

func keepDataInItsRegion(o *operator) {
	o.follow("epaxos certificate authority")
	o.follow("epaxos certificate issue")
	europe := []*machine{
		o.newMachine("dublin", "d.example"), o.newMachine("milan", "e.example"), o.newMachine("oslo", "f.example"),
	}
	for _, m := range europe {
		o.expect("cp eu-pki/" + m.name + "/* " + m.terminal.dir)
		m.serve(o.step("epaxos serve").command)
	}
	o.expect("cat >eu.yaml <<'END'\n" + o.section.yaml + "END")
	o.follow("epaxos form", "formed the cluster")
	o.follow("epaxos put customer/42")
	o.follow("epaxos put price/pen")

	o.expect("test $(epaxos get customer/42 -o raw --profile eu.yaml) = Ann")
	o.expect("epaxos range --prefix customer/", "0 keys")
	o.expect("epaxos range --prefix price/ --profile eu.yaml", "0 keys")

	const asGlobalAdmin = "--tls-cert pki/admin/cert.pem --tls-key pki/admin/key.pem"
	o.step("epaxos put customer/42").with(asGlobalAdmin).fails(1, "certificate")

	o.expect("epaxos access add shop --write price/ && epaxos certificate issue --dir pki --user shop")
	o.await("epaxos put price/ink 5 " + asShop)
	o.expect("! epaxos put customer/43 Bob "+asShop, "permission denied")
	o.expect("epaxos range --prefix customer/", "0 keys")
}

func backUp(o *operator) {
	o.expect(`date() { echo "$NIGHT"; }; export NIGHT=monday`)
	o.await("epaxos check | grep 'backup *warning *none so far'")
	o.follow("epaxos access add nightly")
	o.follow("epaxos certificate issue")
	o.step("epaxos snapshot save").with("--tls-cert pki/nightly/cert.pem --tls-key pki/nightly/key.pem").succeeds()
	o.await("epaxos check | grep 'backup *ok .* ago'")
	o.follow("epaxos snapshot verify", "is sound")
	o.followFails("epaxos snapshot save", 1, "never overwritten")
	o.expect("export NIGHT=tuesday")
	o.follow("file=")

	for _, m := range o.all() {
		m.kill()
	}
	o.expect(`epaxos() { command epaxos "$@" --timeout 200ms; }; export NIGHT=wednesday`)
	o.followFails("epaxos snapshot save", 4)
	o.followFails("file=", 4)
	o.expect("unset -f epaxos; ! ls *wednesday*")
	o.expect("epaxos snapshot verify backup-monday.snapshot", "is sound")
	o.expect("gunzip <backup-tuesday.snapshot.gz | epaxos snapshot verify -", "is sound")
}

func keepAStandby(o *operator) {
	o.follow("epaxos certificate issue")
	perth := o.newMachine("perth", "d.example")
	perth.install("perth")
	perth.start()
	o.follow("epaxos member add", "1 learner")
	o.expect("epaxos put shape round")
	o.await("epaxos get shape --consistency stale --replica 4")
	o.expect("epaxos snapshot save trial.snapshot --stale --replica 4", "may be stale")
	o.await("epaxos check | grep 'backup .*none so far'")

	for _, m := range o.all() {
		m.loseDisk()
	}
	o.expect("! epaxos snapshot save whole.snapshot --endpoint d.example:7400 --timeout 2s")
	o.follow("epaxos snapshot save", "is sound", "may be stale", "Its state is from 2")
	o.followFails("epaxos snapshot save", 1, "never overwritten")
	perth.awaitLog("a backup was sent")
	o.expect("epaxos snapshot verify standby.snapshot", "may be stale", "Its state is from 2")

	perth.stop()
	for _, m := range o.all() {
		m.start()
	}
	o.expect("epaxos form --restore standby.snapshot", "may be stale", "Its state is from 2")
	o.awaitHealth()
	o.expect("epaxos get shape", "round")
}

func testARestore(o *operator) {
	o.expect("epaxos put shop/1 old && epaxos snapshot save good.snapshot && epaxos put shop/2 new")
	o.follow("epaxos certificate authority")
	o.follow("epaxos certificate issue")
	test := o.newMachine("test", "test.example")
	test.terminal.dir = o.terminal.dir
	o.words["127.0.0.1:7500"] = test.addr
	test.serve(o.step("epaxos serve").command)
	o.follow("on_test()")

	o.expect("head -c 200 good.snapshot >backup.snapshot")
	o.followFails("on_test form", 1, "not a sound snapshot")
	o.expect("mv good.snapshot backup.snapshot")
	o.follow("on_test form", "restored")
	o.step("on_test usage").reaches(0, "shop/ 1 ")
	o.expect("on_test put colour red")

	o.expect("! on_test get colour --endpoint a.example:7400 -o raw | grep blue")
	o.expect("epaxos get shop/2", "new")
	o.awaitHealth()
	test.stop()
	o.follow("rm -r")
}

func restart(o *operator) {
	for i, m := range o.all() {
		m.stop()
		if i == 0 {
			o.followFails("epaxos member raise-format", 1, "does not respond")
		}
		m.start()
		o.step("epaxos check").reaches(0, "writes work")
	}
	o.follow("epaxos member raise-format", "the highest that all members support")
	o.awaitHealth()
}

func changeReplicas(o *operator) {
	o.follow("epaxos member list", "3 voters")
	o.step("epaxos member add oslo").with("--timeout 1s").reaches(3, "oslo")
	o.follow("epaxos member list", "of 3 voters,")

	o.expect("epaxos certificate issue --dir pki --replica oslo,perth")
	oslo, perth := o.newMachine("oslo", "d.example"), o.newMachine("perth", "e.example")
	for _, m := range []*machine{oslo, perth} {
		m.install(m.name)
		m.start()
	}
	o.follow("epaxos member add oslo", "4 voters")
	o.follow("epaxos member add perth", "1 learner")
	o.follow("epaxos member promote", "5 voters")
	oslo.moveTo("f.example")
	o.follow("epaxos member update oslo", oslo.addr)
	oslo.stop()
	oslo.start()
	o.awaitHealth()
	o.follow("epaxos member remove", "4 voters")
	oslo.awaitExit(6, "was removed")
	o.expect("epaxos member remove perth")

	for i, m := range o.all() {
		m.stop()
		m.moveTo(string(rune('a'+i)) + ".example")
	}
	for _, m := range o.all() {
		m.start()
	}
	o.await("curl -f a.example:7400/readyz")
	o.expect("export EPAXOS_ENDPOINTS=a.example:7400,b.example:7400,c.example:7400")
	for _, m := range o.all() {
		o.follow("epaxos member update "+m.name, m.addr)
	}
	o.awaitHealth()
}
