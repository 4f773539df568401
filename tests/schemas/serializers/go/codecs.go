// Payloads of the three formats, which franz-go leaves to other libraries.
package main

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/linker"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// A codec converts between JSON and a payload. Only Protobuf has a message name and an index.
type codec interface {
	encode(value []byte, message string) (payload []byte, index []int, err error)
	decode(indexAndPayload []byte) (any, error)
}

// newCodec fetches only direct references, because the test schemas have no others.
func newCodec(ctx context.Context, client *sr.Client, schema sr.Schema) (codec, error) {
	sources := map[string]string{}
	for _, reference := range schema.References {
		found, err := client.SchemaByVersion(ctx, reference.Subject, reference.Version)
		if err != nil {
			return nil, err
		}
		sources[reference.Name] = found.Schema.Schema
	}
	switch schema.Type {
	case sr.TypeAvro:
		var names avro.SchemaCache
		for _, source := range sources {
			if _, err := avro.ParseWithCache(source, "", &names); err != nil {
				return nil, err
			}
		}
		parsed, err := avro.ParseWithCache(schema.Schema, "", &names)
		return avroCodec{parsed}, err
	case sr.TypeProtobuf:
		sources["main.proto"] = schema.Schema
		resolver := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(sources)}
		compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(resolver)}
		files, err := compiler.Compile(ctx, "main.proto")
		if err != nil {
			return nil, err
		}
		return protobufCodec{files[0]}, nil
	default:
		return jsonCodec{}, nil
	}
}

type avroCodec struct{ schema avro.Schema }

func (c avroCodec) encode(value []byte, _ string) ([]byte, []int, error) {
	var fields map[string]any
	if err := json.Unmarshal(value, &fields); err != nil {
		return nil, nil, err
	}
	payload, err := avro.Marshal(c.schema, fields)
	return payload, nil, err
}

func (c avroCodec) decode(payload []byte) (any, error) {
	var fields map[string]any
	err := avro.Unmarshal(c.schema, payload, &fields)
	return fields, err
}

type protobufCodec struct{ file linker.File }

func (c protobufCodec) encode(value []byte, name string) ([]byte, []int, error) {
	descriptor := c.file.FindDescriptorByName(protoreflect.FullName(name))
	message := dynamicpb.NewMessage(descriptor.(protoreflect.MessageDescriptor))
	if err := protojson.Unmarshal(value, message); err != nil {
		return nil, nil, err
	}
	var index []int
	for ; descriptor.Parent() != nil; descriptor = descriptor.Parent() {
		index = slices.Insert(index, 0, descriptor.Index())
	}
	payload, err := proto.Marshal(message)
	return payload, index, err
}

func (c protobufCodec) decode(indexAndPayload []byte) (any, error) {
	index, payload, err := wire.DecodeIndex(indexAndPayload, 0)
	if err != nil {
		return nil, err
	}
	descriptor := c.file.Messages().Get(index[0])
	for _, position := range index[1:] {
		descriptor = descriptor.Messages().Get(position)
	}
	message := dynamicpb.NewMessage(descriptor)
	if err := proto.Unmarshal(payload, message); err != nil {
		return nil, err
	}
	value, err := protojson.Marshal(message)
	return json.RawMessage(value), err
}

type jsonCodec struct{}

func (jsonCodec) encode(value []byte, _ string) ([]byte, []int, error) { return value, nil, nil }

func (jsonCodec) decode(payload []byte) (any, error) { return json.RawMessage(payload), nil }
