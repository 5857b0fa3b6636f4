apiVersion: v2
name: cmtpd
description: A CMTP node, which passes calls to your services and signs their responses
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.29.0-0"
