package compat

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"
)

var (
	runs = flag.Int("runs", 300, "number of random pipelines to compare with Redis")
	seed = flag.Uint64("seed", 1, "seed of the random pipelines and scripts")
)

// In these commands, capital letters are replaced by one of their redisChoices.
var redisTemplates = strings.Split(`get K, set K V, set K N, set K V O, set K N O O, set K V O exat T, setnx K V, getset K V,
	getdel K, getex K persist, getex K exat T, mget K K, mset K V K N, msetnx K V K V, mset K V K, append K x, strlen K,
	getrange K I I, setrange K I x, getbit K I, setbit K 0 I, incr K, decr K, incrby K N,
	decrby K N, incrbyfloat f F, expireat K T, expireat K T C, expireat K 1 C, expire K -1, expire K x, expiretime K,
	pexpiretime K, persist K, del K K, unlink K, exists K K, type K, rename K K, renamenx K K, setex K 0 V, echo V, get`, ",")

var redisChoices = map[string][]string{
	"K": {"a", "b", "c"},
	"V": {"", "text", "next exit", "5", " 5", "\x00\xff\r\n"},
	"N": {"0", "1", "-7", "9223372036854775807", "9223372036854775806", "-9223372036854775808", "4611686018427387903"},
	"I": {"0", "1", "3", "-1", "-2", "-20", "20", "+1", "01"},
	"F": {"0.5", "-1.25", "3e2", "inf", "nan", ""},
	"O": {"nx", "XX", "get", "keepttl"},
	"C": {"nx", "xx", "gt", "lt"},
	"T": {"4000000000", "4000000001", "4000000002"},
}

func randomRedisCommand(random *rand.Rand) (args []any) {
	if random.IntN(8) == 0 {
		args = []any{"eval", "return {redis.pcall(unpack(ARGV)), redis.pcall(unpack(ARGV))}", 1, redisChoices["K"][random.IntN(3)]}
	}
	for word := range strings.FieldsSeq(redisTemplates[random.IntN(len(redisTemplates))]) {
		if choices := redisChoices[word]; choices != nil {
			word = choices[random.IntN(len(choices))]
		}
		args = append(args, word)
	}
	return args
}

func startRedis(t *testing.T) string {
	requireCommand(t, "sh", "-c", "redis-server --version | grep -F v=7.0.") // other versions have other error messages
	addr := freeAddr(t)
	t.Setenv("LC_ALL", "C") // Lua in Redis compares strings by the locale, and we want byte order
	startProcess(t, addr, "redis-server", "--bind", "127.0.0.1", "--port", portOf(addr), "--save", "", "--dir", t.TempDir())
	return addr
}

// TestRedisDifferential sends the same pipelines, transactions and scripts to the agent and to Redis.
func TestRedisDifferential(t *testing.T) {
	t.Run("near", func(t *testing.T) { comparePipelines(t, serveRedis(t, startCluster(t)), *runs) })
	t.Run("regions", func(t *testing.T) {
		skipUnlessLong(t)
		comparePipelines(t, startRedisRegions(t, startRegions(t))[0].addr, *runs/75)
	})
}

func comparePipelines(t *testing.T, ours string, count int) {
	theirs := startRedis(t)
	pairs := [][2]*goredis.Client{{dialRedis(t, ours, 2), dialRedis(t, theirs, 2)}, {dialRedis(t, ours, 3), dialRedis(t, theirs, 3)}}
	random := rand.New(rand.NewPCG(*seed, 1))
	for i := range count {
		var commands [][]any
		add := func(n int) {
			for range n {
				commands = append(commands, randomRedisCommand(random))
			}
		}
		add(random.IntN(12))
		if i%3 > 0 {
			if i%3 == 2 {
				commands = append(commands, []any{"setnx", "a", "1"}, []any{"watch", "a"}, []any{"incr", redisChoices["K"][i%2]})
			}
			commands = append(commands, []any{"multi"})
			add(random.IntN(6))
			commands = append(commands, []any{"exec"})
		}
		commands = append(commands, []any{"mget", "a", "b", "c"}, []any{"expiretime", "a"})
		var transcripts [2]string
		for side, client := range pairs[random.IntN(2)] {
			pipeline := client.Pipeline()
			for _, args := range commands {
				pipeline.Do(t.Context(), args...)
			}
			replies, _ := pipeline.Exec(t.Context())
			for _, r := range replies {
				transcripts[side] += fmt.Sprintf("%q: %#v %v\n", r.Args(), r.(*goredis.Cmd).Val(), r.Err())
			}
		}
		if transcripts[0] != transcripts[1] {
			t.Fatalf("pipeline %d, agent:\n%s\nRedis:\n%s", i, transcripts[0], transcripts[1])
		}
	}
}
