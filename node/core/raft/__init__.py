"""Raft consensus (Ongaro and Ousterhout, 2014) with pre-vote, and with the witness as a passive voter.

This package handles terms, votes, the log and the commit index. The `database` package interprets the entries.
"""
