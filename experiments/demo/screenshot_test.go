package demo

import (
	"bytes"
	"encoding/base64"
	"flag"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var screenshot = flag.String("screenshot", "", "write a picture of the page to this file")

// TestScreenshot takes the picture for the README: the default demo with some conflicts, after a crash.
func TestScreenshot(t *testing.T) {
	if *screenshot == "" {
		t.Skip("use -screenshot")
	}
	b, o := startBrowser(t), defaultOptions()
	o.ConflictPercent = 10
	url, _ := keepDemo(t, o)
	time.Sleep(timelineSeconds * 2 / 3 * time.Second)
	b.call("Emulation.setDeviceMetricsOverride", object{"width": 1240, "height": 1000, "deviceScaleFactor": 1.5, "mobile": false})
	b.open(url)
	b.press("Crash Japan")
	time.Sleep(timelineSeconds * 2 / 5 * time.Second)
	height := b.eval(`document.getElementById('key').getBoundingClientRect().bottom + 12`)
	picture := b.call("Page.captureScreenshot", object{"clip": object{"x": 0, "y": 0, "width": 1240, "height": height, "scale": 1}})
	full, err := png.Decode(base64.NewDecoder(base64.StdEncoding, strings.NewReader(picture["data"].(string))))
	require.NoError(t, err)
	var file bytes.Buffer
	require.NoError(t, (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&file, reduceColours(full)))
	require.NoError(t, os.WriteFile(*screenshot, file.Bytes(), 0o644))
}

// reduceColours keeps the most frequent colours of a picture, which makes its file much smaller.
func reduceColours(full image.Image) image.Image {
	counts, bounds := map[color.Color]int{}, full.Bounds()
	for y := range bounds.Dy() {
		for x := range bounds.Dx() {
			counts[full.At(x, y)]++
		}
	}
	colours := slices.SortedFunc(maps.Keys(counts), func(a, b color.Color) int { return counts[b] - counts[a] })
	reduced := image.NewPaletted(bounds, colours[:min(len(colours), 256)])
	draw.Draw(reduced, bounds, full, image.Point{}, draw.Src)
	return reduced
}
