package imagefile

import "google.golang.org/protobuf/encoding/protowire"

// Message is an encoded protobuf message. Its methods do not change it, and stop at the first malformed field.
type Message []byte

// Field is the number of a field.
type Field = protowire.Number

// BytesField encodes one length-delimited field.
func BytesField[T ~string | ~[]byte](field Field, value T) Message {
	return protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), []byte(value))
}

// VarintField encodes one integer field.
func VarintField(field Field, value uint64) Message {
	return protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.VarintType), value)
}

// each calls visit for each field, with the whole field and with the part after its tag. It reports whether the message
// is well-formed.
func (m Message) each(visit func(number Field, kind protowire.Type, whole, value []byte)) bool {
	for len(m) > 0 {
		number, kind, tag := protowire.ConsumeTag(m)
		if tag < 0 {
			return false
		}
		n := protowire.ConsumeFieldValue(number, kind, m[tag:])
		if n < 0 {
			return false
		}
		visit(number, kind, m[:tag+n], m[tag:tag+n])
		m = m[tag+n:]
	}
	return true
}

// Valid reports whether the message is well-formed.
func (m Message) Valid() bool { return m.each(func(Field, protowire.Type, []byte, []byte) {}) }

// Varint returns an integer field, or 0.
func (m Message) Varint(field Field) (v uint64) {
	m.each(func(number Field, kind protowire.Type, _, value []byte) {
		if number == field && kind == protowire.VarintType {
			v, _ = protowire.ConsumeVarint(value)
		}
	})
	return v
}

// Varints returns the values of a repeated integer field that is not packed.
func (m Message) Varints(field Field) (values []uint64) {
	m.each(func(number Field, kind protowire.Type, _, value []byte) {
		if number == field && kind == protowire.VarintType {
			v, _ := protowire.ConsumeVarint(value)
			values = append(values, v)
		}
	})
	return values
}

// Bytes returns a length-delimited field, or nil. It is a part of m.
func (m Message) Bytes(field Field) (v Message) {
	if all := m.All(field); len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

// All returns the values of a repeated length-delimited field. They are parts of m.
func (m Message) All(field Field) (values []Message) {
	m.each(func(number Field, kind protowire.Type, _, value []byte) {
		if number == field && kind == protowire.BytesType {
			inner, _ := protowire.ConsumeBytes(value)
			values = append(values, inner)
		}
	})
	return values
}

// Within returns a copy with change applied to each embedded message in a field.
func (m Message) Within(field Field, change func(Message) Message) (out Message) {
	m.each(func(number Field, kind protowire.Type, whole, value []byte) {
		if number == field && kind == protowire.BytesType {
			inner, _ := protowire.ConsumeBytes(value)
			whole = BytesField(number, change(inner))
		}
		out = append(out, whole...)
	})
	return out
}

// Without returns a copy that lacks a field.
func (m Message) Without(field Field) (out Message) {
	m.each(func(number Field, _ protowire.Type, whole, _ []byte) {
		if number != field {
			out = append(out, whole...)
		}
	})
	return out
}

// WithBytes returns a copy in which a length-delimited field has the value.
func (m Message) WithBytes(field Field, value string) Message {
	return append(m.Without(field), BytesField(field, value)...)
}

// WithVarint returns a copy in which an integer field has the value. A field that exists keeps its position.
func (m Message) WithVarint(field Field, value uint64) (out Message) {
	missing := VarintField(field, value)
	m.each(func(number Field, _ protowire.Type, whole, _ []byte) {
		if number == field {
			whole = missing
			missing = nil
		}
		out = append(out, whole...)
	})
	return append(out, missing...)
}
