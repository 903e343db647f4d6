"""Campaigns: running many seeds in parallel, measuring their coverage and shrinking their failures."""
