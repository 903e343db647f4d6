"""iSCSI code shared by the initiator and the target: PDUs, text keys, ISIDs and CHAP. No sockets."""
