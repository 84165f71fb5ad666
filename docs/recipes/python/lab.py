"""Injects faults into `holdfast lab run`, or changes its clock. Copy this file into your project."""
import json
import os
import urllib.error
import urllib.request


def lab(words):
    """Does what `holdfast lab do` does, for instance `lab("advance 1h")`. Returns what has happened."""
    try:
        with urllib.request.urlopen(os.environ["HOLDFAST_LAB"] + "/do", words.encode()) as response:
            return json.load(response)["done"]
    except urllib.error.HTTPError as refused:
        raise ValueError(json.load(refused)["error"]) from None
