"""Nodes in control groups with little memory."""
