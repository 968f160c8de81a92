package prompt

import (
	"errors"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// errUnclosedQuote is returned if a line ends within quotes.
var errUnclosedQuote = errors.New("a quote is not closed")

// Split splits a line into words at white space. 'Single quotes' preserve their content, "double quotes" support the
// escape sequences of Go such as "\n" and "\xff", and a backslash escapes the next character. If a word begins with
// #, the rest of the line is a comment.
func Split(line string) ([]string, error) {
	words, last, err := scanWords(line)
	if err != nil {
		return nil, err
	}
	if last.hasStarted {
		words = append(words, last.Text)
	}
	return words, nil
}

// Word is the word before the cursor.
type Word struct {
	Start      int    // start of the word in the line, in bytes
	Text       string // the text so far, without quotes
	OpenQuote  byte   // the open quote, or 0
	hasStarted bool   // whether the word has begun, even if it is ""
}

// SplitAtCursor splits the part of a line before the cursor into complete words and the word that is being typed. The
// latter is empty after a space. It returns false if there is nothing to be completed, because the cursor is in a
// comment or Split would return an error.
func SplitAtCursor(before string) ([]string, Word, bool) {
	words, last, err := scanWords(before)
	if err != nil && !errors.Is(err, errUnclosedQuote) || last.Start < 0 {
		return nil, Word{}, false
	}
	if !last.hasStarted {
		last.Start = len(before)
	}
	return words, last, true
}

// scanWords returns the complete words and the last one. The last word has a negative Start in a comment.
func scanWords(line string) ([]string, Word, error) {
	var words []string
	var word strings.Builder
	last := Word{}
	for at := 0; at < len(line); {
		r, size := utf8.DecodeRuneInString(line[at:])
		if unicode.IsSpace(r) {
			if last.hasStarted {
				words = append(words, word.String())
				word.Reset()
				last = Word{}
			}
			at += size
			continue
		}
		if !last.hasStarted {
			if r == '#' {
				return words, Word{Start: -1}, nil
			}
			last = Word{Start: at, hasStarted: true}
		}
		piece, length, err := scanPiece(line[at:])
		word.WriteString(piece)
		if err != nil {
			last.Text = word.String()
			if errors.Is(err, errUnclosedQuote) && line[at] != '\\' {
				last.OpenQuote = line[at]
			}
			return words, last, err
		}
		at += length
	}
	last.Text = word.String()
	return words, last, nil
}

// scanPiece reads one part of a word: a quoted string or a character. It returns the part without quotes and escapes,
// and the number of bytes that it has read.
func scanPiece(rest string) (piece string, length int, err error) {
	switch rest[0] {
	case '\'':
		end := strings.IndexByte(rest[1:], '\'')
		if end < 0 {
			return rest[1:], 0, errUnclosedQuote
		}
		return rest[1 : 1+end], end + 2, nil
	case '"':
		return scanQuoted(rest)
	case '\\':
		_, size := utf8.DecodeRuneInString(rest[1:])
		if size == 0 {
			return "", 0, errUnclosedQuote
		}
		return rest[1 : 1+size], 1 + size, nil
	default:
		_, size := utf8.DecodeRuneInString(rest)
		return rest[:size], size, nil
	}
}

// scanQuoted reads a string in double quotes. The results are those of scanPiece.
func scanQuoted(rest string) (string, int, error) {
	end := 1
	for end < len(rest) && rest[end] != '"' {
		if rest[end] == '\\' {
			end++
		}
		end++
	}
	if end >= len(rest) {
		// Return the part before the cursor, so that it can be completed.
		piece, err := strconv.Unquote(`"` + strings.TrimSuffix(rest[1:], `\`) + `"`)
		if err != nil {
			piece = rest[1:]
		}
		return piece, 0, errUnclosedQuote
	}
	piece, err := strconv.Unquote(rest[:end+1])
	if err != nil {
		return "", 0, errors.New("cannot read " + rest[:end+1] + ": double quotes support the escape sequences of Go")
	}
	return piece, end + 1, nil
}

// Quote returns a form of the word that Split can parse. Quotes are only added if necessary.
func Quote(word string) string {
	plain := word != "" && word[0] != '#' && utf8.ValidString(word) && !strings.ContainsFunc(word, func(r rune) bool {
		return unicode.IsSpace(r) || !unicode.IsPrint(r) || strings.ContainsRune(`'"\`, r)
	})
	if plain {
		return word
	}
	return strconv.Quote(word)
}
