package checkpoint

import (
	"encoding/json"
	"io"
)

// Encoding converts between a value and the bytes of a File.
type Encoding[T any] struct {
	Encode func(io.Writer, T) error
	Decode func(io.Reader, *T) error
}

// Bytes returns the encoding that stores bytes unchanged.
func Bytes() Encoding[[]byte] {
	return Encoding[[]byte]{
		Encode: func(w io.Writer, b []byte) error {
			_, err := w.Write(b)
			return err
		},
		Decode: func(r io.Reader, b *[]byte) (err error) {
			*b, err = io.ReadAll(r)
			return err
		},
	}
}

// JSON returns the encoding as one JSON value. It ignores unknown fields.
func JSON[T any]() Encoding[T] {
	return Encoding[T]{
		Encode: func(w io.Writer, value T) error {
			b, err := json.Marshal(value)
			if err != nil {
				return err
			}
			_, err = w.Write(b)
			return err
		},
		Decode: func(r io.Reader, value *T) error {
			b, err := io.ReadAll(r)
			if err != nil {
				return err
			}
			return json.Unmarshal(b, value)
		},
	}
}

// JSONLine is JSON with a final newline.
func JSONLine[T any]() Encoding[T] {
	e := JSON[T]()
	e.Encode = func(w io.Writer, value T) error { return json.NewEncoder(w).Encode(value) }
	return e
}

// StrictJSON is JSON that rejects unknown fields, so that a restore does not drop state that it cannot apply.
func StrictJSON[T any]() Encoding[T] {
	e := JSON[T]()
	e.Decode = func(r io.Reader, value *T) error {
		d := json.NewDecoder(r)
		d.DisallowUnknownFields()
		return d.Decode(value)
	}
	return e
}
