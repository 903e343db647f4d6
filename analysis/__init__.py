"""Answers about a cluster that need no running lab: log analysis and availability studies."""
