"""Reads a request of OTLP/JSON with OpenTelemetry's own types, and prints its spans. An unknown field fails."""

import base64
import json
import sys

from google.protobuf.json_format import ParseDict
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest


def ids_as_base64(fields):
    """OTLP writes ids in hex, where protobuf's own JSON has base64."""
    for key in fields.keys() & {"traceId", "spanId", "parentSpanId"}:
        fields[key] = base64.b64encode(bytes.fromhex(fields[key])).decode()
    return fields


request = ParseDict(json.load(sys.stdin, object_hook=ids_as_base64), ExportTraceServiceRequest())
spans = request.resource_spans[0].scope_spans[0].spans
root = spans[0]
assert len(root.trace_id) == 16 and not root.parent_span_id
assert len({span.span_id for span in spans}) == len(spans)
reached = root.start_time_unix_nano
for span in spans[1:]:
    assert (span.trace_id, span.parent_span_id, len(span.span_id)) == (root.trace_id, root.span_id, 8)
    assert span.start_time_unix_nano == reached
    reached = span.end_time_unix_nano
    print(span.name, (reached - root.start_time_unix_nano) // 1_000_000)
assert reached == root.end_time_unix_nano
