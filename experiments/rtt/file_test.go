package rtt

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"

	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/hostile"
)

var invalidTables = map[string]string{
	`sites`:                     "there is no table",
	",A,B\rA,0,1\r":             "LF or CRLF",
	",\u00e3,a\u0303\n\u00e3,0": "two sites are named",
	`{"sites":[],"rtt_ms":[]}`:  "0 sites",
	`{"sites":["A"],"rtt_ms":[[0]],"unit":"s"}`:             `unknown object member name "unit"`,
	`{"sites":["A"],"rtt_ms":[[0]]}{}`:                      "after top-level value",
	"{\n'sites'}":                                           "invalid character",
	`{"sites":"A"}`:                                         `write {"sites"`,
	`{"sites":["A","A "],"rtt_ms":[[0,1],[1,0]]}`:           `two sites are named "A"`,
	`{"sites":[""],"rtt_ms":[[0]]}`:                         `site 1 is named ""`,
	`{"sites":["\u001b[2J"],"rtt_ms":[[0]]}`:                "printable",
	`{"sites":["A","B"],"rtt_ms":[[0,1]]}`:                  "1 rows of round trips for 2 sites",
	`{"sites":["A","B"],"rtt_ms":[[0,1],[1]]}`:              `the row of "B" has 1 round trips`,
	`{"sites":["A","B"],"rtt_ms":[[0,null],[null,0]]}`:      `between "A" and "B" is missing`,
	`{"sites":["A","B"],"rtt_ms":[[0,92],[0,0]]}`:           "takes 92 ms, but back 0 ms",
	`{"sites":["A","B"],"rtt_ms":[[0,-1],[2,0]]}`:           "must not be negative",
	`{"sites":["A","B"],"rtt_ms":[[0,60001],[60001,0]]}`:    "between 0 and 60000",
	`{"sites":["A","B"],"rtt_ms":[[0,"1"],["1",0]]}`:        "/rtt_ms/0/1",
	",A,B\nA,0,N/A\nB,NaN,0":                                `between "A" and "B" is missing`,
	",A,B\nA,0,inf\nB,inf,0":                                "is missing",
	",A,B\nA,0,\"1,200\"":                                   `line 2: "A" to "B" is "1,200"`,
	",A,B\nA,0,92,4":                                        `line 2: the row of "A" has 3 round trips`,
	"\tA\tB\nA\t0\t1,200":                                   `"A" to "B" is "1,200"`,
	",A,B,C\nX,1,2,3":                                       "no row has the name of a site in line 1",
	"A,B,80\nA,B,81":                                        `line 2: "A" to "B" is in line 1 already`,
	"from,to,ms\nA,B,80,5":                                  "line 2 has 4 cells",
	"A,B,80\nA,C,90":                                        `between "B" and "C" is missing`,
	",A,B\nA,0,1\nC,1,":                                     `between "B" and "C" is missing`,
	strings.Repeat(",", columnsMax):                         "more than 1024 cells",
	",A,B\nA,0,9o":                                          `line 2: "A" to "B" is "9o"`,
	",A,B\nA,0,1\nA,0,2":                                    `line 3: "A" has a second row`,
	",A,S\xe3o Paulo":                                       "not text in UTF-8",
	",B," + strings.Repeat("A", nameRunesMax+1) + "\nB,0,1": "1 to 64 printable",
}

// parse reads a text as JSON if it begins with a brace, and otherwise as CSV.
func parse(text string) (wan.Profile, []string, error) { return parseSome(text, Selection{}) }

func parseSome(text string, used Selection) (wan.Profile, []string, error) {
	if strings.HasPrefix(text, "{") {
		return read(strings.NewReader(text), parseJSON, used)
	}
	return read(strings.NewReader(text), parseCSV, used)
}

func TestParseNamesTheCause(t *testing.T) {
	for text, want := range invalidTables {
		_, _, err := parse(text)
		require.ErrorContains(t, err, want, text)
	}
}

var validTables = []string{
	`{"sites":["A","B, C"],"rtt_ms":[[2.1,80],[81,null]]}`,
	"Round trips\n\nfrom, A, \"B, C\"\nA, -, 80.5 ms\n,,\n",
	",A,\"B,\nC\",\r\n\"B, C\",80.5,<1,\r\nMeasured in May\r\n",
	"Round trips, in ms, May\n;A;B, C\nA;0;80,500\nB, C;80,5;0\n",
	"\tA\tB, C\nA\t\t80,5\n",
	"A,\"B, C\",80.5\n",
	"from;to;ms\nA;A;0,1\nA;B, C;80\nB, C;A;81 ms\n",
}

func TestParseReadsTypedTables(t *testing.T) {
	for _, text := range validTables {
		p, _, err := parse(text)
		require.NoError(t, err, text)
		require.Equal(t, []string{"A", "B, C"}, p.Sites)
		require.Equal(t, [][]float64{{0, 80.5}, {80.5, 0}}, p.RTT)
	}
}

func TestOnlyUsedSitesMustBeComplete(t *testing.T) {
	var many strings.Builder
	for i := range wan.SitesMax {
		fmt.Fprintf(&many, "A,far%d,>500\n", i)
	}
	for _, text := range []string{
		",A,B,C\nA,,10,20\nB,10,,\nC,900,,\nD,30,40,9o",
		"A,B,10\nA,C,20\nD,A,30\nB,D,40\n" + many.String(),
		`{"sites":["A","B","C","D"],"rtt_ms":[[0,10,20,30],[10,0,null,40],[900,null,0,null],[30,40,null,0]]}`,
	} {
		p, _, err := parseSome(text, Selection{Count: 2})
		require.NoError(t, err, text)
		require.Equal(t, wan.Profile{Sites: []string{"A", "B"}, RTT: [][]float64{{0, 10}, {10, 0}}}, p)
		p, _, err = parseSome(text, Selection{Names: []string{"D", " B", "A"}, Count: 3})
		require.NoError(t, err, text)
		require.Equal(t, wan.Profile{Sites: []string{"D", "B", "A"}, RTT: [][]float64{{0, 40, 30}, {40, 0, 10}, {30, 10, 0}}}, p)
		for says, used := range map[string]Selection{
			`and "C"`: {Count: 3}, `"E" is none of ["A" "B"`: {Names: []string{"E"}}, "named twice": {Names: []string{"A", "A"}},
			"only 1 are used": {Names: []string{"A", "B"}, Count: 1},
		} {
			_, _, err := parseSome(text, used)
			require.ErrorContains(t, err, says, text)
		}
	}
}

func TestRoundTripOfZeroGetsANote(t *testing.T) {
	_, notes, err := parse(",A,B\nA,0,0")
	require.NoError(t, err)
	require.Equal(t, []string{`the round trip between "A" and "B" takes 0 ms`}, notes)
}

func TestMisspeltRowGetsANote(t *testing.T) {
	_, notes, err := parseSome(",Lima,Oslo\nLimma,0,210\nOslo,211,0", Selection{Count: 2})
	require.NoError(t, err)
	require.Contains(t, notes[0], `the rows ["Limma"] have no column`)
}

func TestLoad(t *testing.T) {
	path := filepath.Join(t.TempDir(), "two.json")
	_, _, err := Load(path, Selection{})
	require.ErrorIs(t, err, os.ErrNotExist)
	require.NoError(t, os.WriteFile(path, []byte(validTables[0]), 0o600))
	p, notes, err := Load(path, Selection{})
	require.NoError(t, err)
	require.Equal(t, path, p.Name)
	require.Len(t, notes, 2)
	require.NoError(t, os.Truncate(path, 1<<32))
	hostile.CheckAllocations(t, 8, fileBytesMax, func() { _, _, err = Load(path, Selection{}) })
	require.ErrorContains(t, err, "larger than 1 MiB")
}

// TestEverySavedFormHasTheSameProfile measures random profiles with noise and gaps, and saves them in random ways.
func TestEverySavedFormHasTheSameProfile(t *testing.T) {
	words := []string{"São Paulo", "Ashburn, VA", `"x"`, "<b>&", "a;b", "東京", "=1+1", "7", "it's"}
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		n := 2 + random.IntN(8)
		want, measured := wan.Uniform(n, 0), make([][]*float64, n)
		for i := range n {
			want.Sites[i], measured[i] = fmt.Sprint(words[random.IntN(len(words))], i), make([]*float64, n)
			measured[i][i] = new(float64(random.IntN(4)))
			for j := range i {
				rtt, noise := float64(8+random.IntN(1200))/4, float64(random.IntN(8))/4
				want.RTT[i][j], want.RTT[j][i] = rtt, rtt
				measured[i][j], measured[j][i] = new(rtt+noise), new(rtt-noise)
				if noise == 0 {
					measured[i][j] = nil
				}
			}
		}
		got, err := saveAndRead(t, random, want.Sites, measured)
		require.NoError(t, err, "seed %d", seed)
		require.Equal(t, want.Sites, got.Sites, "seed %d", seed)
		require.Equal(t, want.RTT, got.RTT, "seed %d", seed)

		measured[0][n-1], measured[n-1][0] = nil, nil
		_, err = saveAndRead(t, random, want.Sites, measured)
		require.ErrorContains(t, err, fmt.Sprintf("%q and %q is missing", want.Sites[0], want.Sites[n-1]), "seed %d", seed)
	}
}

func saveAndRead(t *testing.T, random *rand.Rand, sites []string, rtt [][]*float64) (wan.Profile, error) {
	var b bytes.Buffer
	parse := parseJSON
	if random.IntN(2) == 0 {
		require.NoError(t, json.NewEncoder(&b).Encode(map[string]any{"sites": sites, "rtt_ms": rtt}))
	} else {
		w := csv.NewWriter(&b)
		parse, w.UseCRLF, w.Comma = parseCSV, random.IntN(2) == 0, rune(",;\t"[random.IntN(3)])
		point := string(".,"[random.IntN(2)])
		rows := [][]string{append([]string{""}, sites...)}
		for _, i := range random.Perm(len(sites)) {
			row := append([]string{sites[i]}, make([]string, len(sites))...)
			for j, v := range rtt[i] {
				if v != nil {
					row[j+1] = strings.Replace(fmt.Sprint(*v), ".", point, 1)
				}
			}
			rows = append(rows, row)
		}
		if random.IntN(3) == 0 { // a list of pairs
			matrix := rows[1:]
			rows = [][]string{{"from", "to", "ms"}}
			for _, from := range sites {
				row := matrix[slices.IndexFunc(matrix, func(row []string) bool { return row[0] == from })]
				for j, to := range sites {
					rows = append(rows, []string{from, to, row[j+1]})
				}
			}
		}
		require.NoError(t, w.WriteAll(rows))
	}
	encodings := []encoding.Encoding{unicode.UTF8, unicode.UTF8BOM, unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)}
	content, err := encodings[random.IntN(len(encodings))].NewEncoder().Bytes(b.Bytes())
	require.NoError(t, err)
	p, _, err := read(bytes.NewReader(content), parse, Selection{})
	return p, err
}

// FuzzParse checks that accepted profiles are valid, and remain the same when written and parsed again.
func FuzzParse(f *testing.F) {
	for text := range invalidTables {
		f.Add(text)
	}
	for _, text := range validTables {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		// encoding/csv needs 40 bytes for an empty cell, and its slices grow in small steps.
		hostile.CheckAllocations(t, 4*hostile.AllocFactor, len(text), func() { _, _, _ = parse(text) })
		p, _, err := parse(text)
		if err != nil {
			return
		}
		require.NoError(t, p.Validate())
		written, err := json.Marshal(TableOf(p))
		require.NoError(t, err)
		again, _, err := parse(string(written))
		require.NoError(t, err)
		require.Equal(t, p, again)
	})
}
