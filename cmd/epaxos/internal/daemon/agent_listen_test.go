package daemon

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestListenerCertificateCanBeReplacedAndExpire(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := certificateLoader{
			certFile: filepath.Join(dir, "cert"), keyFile: filepath.Join(dir, "key"), log: slog.New(slog.DiscardHandler),
		}
		issue := func(serial int64) (writeKey func()) {
			public, private, err := ed25519.GenerateKey(nil)
			require.NoError(t, err)
			template := &x509.Certificate{SerialNumber: big.NewInt(serial), NotBefore: time.Now(), NotAfter: time.Now().Add(5 * time.Hour)}
			cert, err := x509.CreateCertificate(nil, template, template, public, private)
			require.NoError(t, err)
			key, err := x509.MarshalPKCS8PrivateKey(private)
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(l.certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600))
			return func() {
				require.NoError(t, os.WriteFile(l.keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
			}
		}
		laterSerial := func() int64 {
			time.Sleep(certificateMaxAge)
			pair, err := l.get(nil)
			require.NoError(t, err)
			return pair.Leaf.SerialNumber.Int64()
		}
		issue(1)()
		require.NoError(t, l.load())
		writeKey := issue(2)
		require.EqualValues(t, 1, laterSerial(), "the key does not match yet")
		writeKey()
		require.EqualValues(t, 2, laterSerial())

		_, warnings := l.check()
		require.Empty(t, warnings)
		for _, want := range []string{"expires on", "expired on"} {
			time.Sleep(4 * time.Hour)
			_, warnings = l.check()
			require.Contains(t, fmt.Sprint(warnings), want)
		}
	})
}
