// The driver for franz-go's registry client and wire format. ../driver.py describes the protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"
)

const idHeader = "__value_schema_id"

var wire sr.ConfluentHeader

type record struct {
	Value   []byte            `json:"value"`
	Headers map[string][]byte `json:"headers"`
}

type request struct {
	Action, URL, Login, Topic, Message string

	Schema sr.Schema
	Header bool
	Value  json.RawMessage
	Record record
}

func serialize(ctx context.Context, client *sr.Client, r request) (any, error) {
	registered, err := client.CreateSchema(ctx, r.Topic+"-value", r.Schema)
	if err != nil {
		return nil, err
	}
	codec, err := newCodec(ctx, client, r.Schema)
	if err != nil {
		return nil, err
	}
	payload, index, err := codec.encode(r.Value, r.Message)
	if err != nil {
		return nil, err
	}
	if r.Header {
		header, err := wire.AppendEncodeGUID(nil, registered.GUID, index)
		return record{payload, map[string][]byte{idHeader: header}}, err
	}
	prefix, err := wire.AppendEncode(nil, registered.ID, index)
	return record{append(prefix, payload...), map[string][]byte{}}, err
}

func deserialize(ctx context.Context, client *sr.Client, r request) (any, error) {
	id, guid, rest, err := wire.DecodeIDOrGUID(append(r.Record.Headers[idHeader], r.Record.Value...))
	if err != nil {
		return nil, err
	}
	var found sr.SubjectSchema
	if guid != "" {
		found, err = client.SchemaByGUID(ctx, guid)
	} else {
		found.Schema, err = client.SchemaByID(ctx, id)
	}
	if err != nil {
		return nil, err
	}
	codec, err := newCodec(ctx, client, found.Schema)
	if err != nil {
		return nil, err
	}
	return codec.decode(rest)
}

func handle(r request) (any, error) {
	options := []sr.ClientOpt{sr.URLs(r.URL)}
	if user, password, found := strings.Cut(r.Login, ":"); found {
		options = append(options, sr.BasicAuth(user, password))
	}
	client, err := sr.NewClient(options...)
	if err != nil {
		return nil, err
	}
	if r.Action == "serialize" {
		return serialize(context.Background(), client, r)
	}
	return deserialize(context.Background(), client, r)
}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var r request
		if err := input.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		result, err := handle(r)
		response := map[string]any{"result": result}
		if refusal, ok := errors.AsType[*sr.ResponseError](err); ok {
			response["error"] = fmt.Sprintf("status %d: %v", refusal.StatusCode, err)
		} else if err != nil {
			response["error"] = err.Error()
		}
		if err := output.Encode(response); err != nil {
			log.Fatal(err)
		}
	}
}
