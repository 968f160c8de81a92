package config

import (
	"fmt"
	"strings"
)

// Markdown returns the content of docs/configuration.md.
func Markdown() string {
	var b strings.Builder
	b.WriteString(`# Configuration

<!-- Generated from the table in internal/config; run "make golden" to update it. -->

` + "`epaxos serve`" + ` reads its settings from flags, from environment variables, and from the YAML file of
` + "`--config`" + `. Flags override variables, which override the file. Empty variables are ignored.

Sizes can have a unit: 512MiB and 512Mi count in 1,024s, and 2GB in 1,000s. Durations need one, such as 10ms or 1.5s.
Relative paths in the file start at its directory. In variables and flags, they start at the working directory.

A value in the file counts as it is written, with or without quotes: 010 is that directory, or the number ten. A key
without a value is empty, and does not get its default. The flag of a list can be repeated.

The replica does not start, and says why, if a value is invalid, a flag or key is unknown, a key is set twice, or the
file has a second YAML document. Restart it to apply changes. A variable that begins with EPAXOS but is no setting only
causes a warning, because other programs share the environment: Kubernetes sets such variables for each Service whose
name begins with epaxos.

| key | flag | environment | type | default | meaning |
|---|---|---|---|---|---|
`)
	for _, k := range keys {
		if k.isHidden {
			continue
		}
		value := "`" + k.Default + "`"
		switch {
		case k.Required:
			value = "required"
		case k.Default == "":
			value = ""
		}
		fmt.Fprintf(&b, "| `%s` | `--%s` | `%s` | %s | %s | %s |\n",
			k.Name, k.Flag(), k.Env(), k.Kind(), value, k.Help)
	}
	b.WriteString(`
## Client profile

Commands and the agent take the addresses from ` + "`--endpoint` or `EPAXOS_ENDPOINTS`" + `, and their
[certificate](certificates.md) from ` + "`--tls-ca`, `--tls-cert` and `--tls-key`, or `EPAXOS_TLS_*`" + `.

They can also read these from a profile (` + "`--profile` or `EPAXOS_PROFILE`" + `). Its relative paths start at its
directory. Flags override a profile, and ` + "`EPAXOS_ENDPOINTS` overrides that of `EPAXOS_PROFILE`" + `. The variables
for certificates do not, because they may belong to a replica on the same machine.

If nothing names a cluster, they use the replica of ` + "`epaxos serve --dev`" + `, and say so on standard error.
They fail instead if there is an unknown variable that begins with EPAXOS.

| key | type | meaning |
|---|---|---|
`)
	describeKeys(&b, profileKeys)
	b.WriteString(commandLineRules)
	return b.String()
}

// commandLineRules describes the checks of package cli.
var commandLineRules = strings.ReplaceAll(`
## Flags of all commands

A command obeys each flag, or exits with code 2 before it does anything. It refuses:

| mistake | example | exceptions |
|---|---|---|
| an empty value | '--lease "$UNSET"' | if it has a meaning, as for '--prefix' or '--expect' |
| two different values | '--prefix a --prefix b' | lists, to which each flag adds |
| a negative number | '--limit -1' | '--by' |
| a leading zero | '--by 010' | |
| flags that contradict each other | '--admin --read shop/' | |
`, "'", "`")

func describeKeys(b *strings.Builder, table []Key) {
	for _, k := range table {
		optional := ""
		if !k.Required {
			optional = " (optional)"
		}
		fmt.Fprintf(b, "| `%s` | %s | %s%s |\n", k.Name, k.Kind(), k.Help, optional)
	}
}
