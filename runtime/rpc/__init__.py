"""gRPC channels and servers, and the encoding of SCSI commands as protobuf messages."""
